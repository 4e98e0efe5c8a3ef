import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import http from 'node:http';
import https from 'node:https';
import { tmpdir } from 'node:os';
import { text } from 'node:stream/consumers';
import { setTimeout } from 'node:timers/promises';
import { promisify } from 'node:util';
import { Client } from 'dedup-client';

export const url = process.env.DEDUP_TEST_URL;
assert(url, 'DEDUP_TEST_URL is not set; run `make suites ARGS=typescript`');

export const warnings = [];
export const REQUIRED = { group: 'default', whenBlocked: 'throw' };

/** Fills in the required options that a test omits. */
export function withDefaults(client) {
  const { processOnce, processBatch } = client;
  return Object.assign(client, {
    processOnce: (topic, key, handler, options) =>
      processOnce.call(client, topic, key, handler, { ...REQUIRED, ...options }),
    processBatch: (topic, messages, handler, options) =>
      processBatch.call(client, topic, messages, handler, { group: 'default', ...options }),
  });
}

export const connect = (options) =>
  withDefaults(new Client({ url, onWarning: (text) => warnings.push(text), ...options }));
export const client = connect();
export const OUTAGE = { status: 503, body: { code: 'home-unavailable', status: 503, applied: 'no' } };

export const never = () => assert.fail('the handler must not run');
export const raise = (error) => {
  throw error;
};
export const block = (ms) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
export const range = (length) => Array.from({ length }, (_, index) => index);

export async function rest(path, body, method = 'POST') {
  const request = http.request(url + path, { method, agent: false, headers: { 'content-type': 'application/json' } });
  const [response] = await once(request.end(JSON.stringify(body)), 'response');
  return { status: response.statusCode, body: JSON.parse(await text(response)) };
}

export async function newTopic(policy) {
  const name = randomUUID();
  const { status } = await rest(`/v1/topics/${name}`, { window_ms: 3_600_000, lease_ms: 600_000, ...policy }, 'PUT');
  assert.equal(status, 200);
  return name;
}

export const claim = async (topic, key) => (await rest(`/v1/topics/${topic}/claims`, { key })).body;
export const lookUp = async (topic, key) => (await rest(`/v1/topics/${topic}/records/lookup`, { key })).body.home;
export const state = async (topic, key) => (await lookUp(topic, key)).state;
export const reaches = (topic, key, expected) => until(async () => (await state(topic, key)) === expected);

/** Resolves the key's current attempt. */
export async function resolve(topic, key, as, options) {
  const { fence } = (await lookUp(topic, key)).record;
  const request = { key, as, fence, reason: 'test', ...options };
  assert.equal((await rest(`/v1/topics/${topic}/records/resolve`, request)).status, 200);
}

export async function until(condition) {
  for (const deadline = Date.now() + 60_000; !(await condition()); await setTimeout(20)) {
    assert(Date.now() < deadline, `timed out waiting for ${condition}`);
  }
}

/** Forwards requests to the service. `intercept` may return another response, or 'drop' to close the connection. */
export async function relay(t, intercept = () => {}, tls) {
  const calls = [];
  const server = (tls ? https : http).createServer({ ...tls }, async (request, response) => {
    const sent = await text(request).catch(() => '');
    const call = { path: request.url, headers: request.headers, body: sent ? JSON.parse(sent) : undefined };
    call.forward = () => rest(call.path, call.body, request.method);
    calls.push(call);
    const reply = (await intercept(call)) ?? (await call.forward());
    if (reply === 'drop') response.destroy();
    else response.writeHead(reply.status, reply.headers).end(JSON.stringify(reply.body));
  });
  // Only the client closes an idle connection.
  server.keepAliveTimeout = 0;
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const close = () => server.close().closeAllConnections();
  t.after(close);
  const connections = promisify(server.getConnections.bind(server));
  return { url: `${tls ? 'https' : 'http'}://127.0.0.1:${server.address().port}`, calls, close, connections };
}

export function scratch(t) {
  const directory = mkdtempSync(`${tmpdir()}/scratch-`);
  t.after(() => rmSync(directory, { recursive: true }));
  return directory;
}

/** Returns the output of a process, which must exit by itself. */
export async function run(program, args, env) {
  const options = { timeout: 120_000, env: { PATH: process.env.PATH, DEDUP_URL: url, ...env } };
  return (await promisify(execFile)(program, args, options)).stdout;
}

export const node = (args, env) => run(process.execPath, args, env);
