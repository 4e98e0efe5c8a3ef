// Measures requests per second through `dedup proxy` and through Restate. proxy.sh starts the servers.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { Agent, request } from 'node:http';
import { text } from 'node:stream/consumers';
import { parseArgs } from 'node:util';

const CALLERS = [1, 32];
const TEXT_BYTES = { small: 20, '20 KB': 20_000 };
// Multiples of Restate's rate.
const TARGETS = { '1 caller, small, new': 2, '32 callers, small, new': 3 };

const option = (value) => ({ type: 'string', default: value });
const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: { rounds: option('7'), messages: option('500') },
});
const [proxyUrl, restateUrl, backendUrl] = positionals;

const median = (numbers) => numbers.toSorted((a, b) => a - b)[numbers.length >> 1];
const handlerCalls = async () => (await fetch(`${backendUrl}/calls`)).json();

async function charge(url, agent, key, textBytes) {
  const headers = { 'content-type': 'application/json', 'idempotency-key': key };
  const sent = request(`${url}/payments/charge`, { method: 'POST', agent, headers }).end(JSON.stringify({ textBytes }));
  const [response] = await once(sent, 'response');
  const body = await text(response);
  assert.equal(response.statusCode, 200, `${url} returned ${response.statusCode}: ${body}`);
  return body;
}

/** Sends each key once. Each caller waits for its response before it takes the next key. */
async function measure(url, keys, callers, textBytes) {
  const agent = new Agent({ keepAlive: true });
  const queue = keys.entries();
  const bodies = [];
  const caller = async () => {
    for (const [index, key] of queue) bodies[index] = await charge(url, agent, key, textBytes);
  };
  const startedAt = performance.now();
  await Promise.all(Array.from({ length: callers }, caller));
  const rate = (keys.length * 1000) / (performance.now() - startedAt);
  agent.destroy();
  return { rate, bodies };
}

/** Returns the rates for new keys and for their replays. Its checks keep a side from being fast by being wrong. */
async function runRound(url, callers, textBytes) {
  // Many callers finish sooner, so they get more keys.
  const keys = Array.from({ length: Number(values.messages) * (callers > 1 ? 4 : 1) }, () => randomUUID());
  const callsBefore = await handlerCalls();
  const first = await measure(url, keys, callers, textBytes);
  const replay = await measure(url, keys, callers, textBytes);
  const calls = (await handlerCalls()) - callsBefore;
  assert.equal(calls, keys.length, `${url} ran ${calls} handlers for ${keys.length} keys`);
  first.bodies.forEach((body, index) => {
    assert.equal(JSON.parse(body).text.length, textBytes, `${url} changed a response`);
    assert.equal(replay.bodies[index], body, `${url} replayed another response`);
  });
  return { new: first.rate, replay: replay.rate };
}

const samples = {};
const order = Object.entries({ proxy: proxyUrl, restate: restateUrl });
// Round 0 is the warm-up.
for (let round = 0; round <= Number(values.rounds); round++) {
  order.reverse();
  for (const callers of CALLERS) {
    for (const [size, textBytes] of Object.entries(TEXT_BYTES)) {
      for (const [side, url] of order) {
        const rates = await runRound(url, callers, textBytes);
        if (round === 0) continue;
        for (const [phase, rate] of Object.entries(rates)) {
          const name = `${callers} ${callers > 1 ? 'callers' : 'caller'}, ${size}, ${phase}`;
          (samples[name] ??= { proxy: [], restate: [] })[side].push(Math.round(rate));
        }
      }
    }
  }
}

const range = (rates) => `${Math.min(...rates)} to ${Math.max(...rates)}`;
const table = {};
for (const [name, { proxy, restate }] of Object.entries(samples)) {
  const ratio = median(proxy) / median(restate);
  const target = TARGETS[name];
  if (ratio < target) process.exitCode = 1;
  table[name] = {
    'proxy requests/s': median(proxy),
    'proxy range': range(proxy),
    'Restate requests/s': median(restate),
    'Restate range': range(restate),
    ratio: Number(ratio.toFixed(2)),
    ...(target && { target: `${target} ${ratio < target ? 'FAIL' : 'PASS'}` }),
  };
}
console.table(table);
