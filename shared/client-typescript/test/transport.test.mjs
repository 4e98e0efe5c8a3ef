import assert from 'node:assert/strict';
import { AsyncLocalStorage } from 'node:async_hooks';
import { execFileSync } from 'node:child_process';
import test from 'node:test';
import { inspect } from 'node:util';
import { connect, never, newTopic, OUTAGE, raise, range, relay, until, url as service } from './support.mjs';

const extended = (calls) => until(() => calls.some(({ path }) => path.endsWith('extend')));

test('the next URL gets the same request after a timeout, a 503 or a lost response', async (t) => {
  const topic = await newTopic();
  const relays = await Promise.all(
    [() => new Promise(() => {}), () => OUTAGE, ({ forward }) => forward().then(() => 'drop')].map((fault) =>
      relay(t, fault),
    ),
  );
  const idsAt = ({ calls }) => calls.flatMap(({ path, body }) => (body && path.includes(topic) ? body.request_id : []));
  // The last URL works only once every relay has read a request, so the timeout cannot cut that short on a busy machine.
  const last = await relay(t, () => (relays.every((faulty) => idsAt(faulty).length > 0) ? undefined : OUTAGE));
  const client = connect({ url: [...relays, last].map(({ url }) => url), timeoutMs: 2000 });
  assert.equal((await client.check(topic, 'a')).verdict, 'first');
  assert.equal(new Set([...relays, last].flatMap(idsAt)).size, 1);
  assert.equal((await client.check(topic, 'a')).verdict, 'duplicate');
});

test('renewal and completion move to the next URL', async (t) => {
  const [first, second] = [await relay(t), await relay(t)];
  const handler = () => (first.close(), extended(second.calls));
  const result = await connect({ url: [first.url, second.url] }).processOnce(await newTopic(), 'a', handler, {
    leaseMs: 3000,
  });
  assert(result.recorded);
});

test('only the failed items of a batch are sent again', async (t) => {
  const { url, calls } = await relay(t, async ({ forward }) => {
    const reply = await forward();
    reply.body.results?.splice(1, 1, { problem: OUTAGE.body });
    return reply;
  });
  const outcomes = await connect({ url }).checkBatch(await newTopic(), [...'aba']);
  assert.deepEqual(
    outcomes.map(({ verdict }) => verdict),
    ['first', 'first', 'duplicate'],
  );
  assert.deepEqual(calls[1].body, calls[0].body.items[1]);
});

test("another server's response or redirect is never a verdict", async (t) => {
  const replies = {
    'wrong-response': { status: 200, body: { verdict: 'duplicate' } },
    'http-307': { status: 307, headers: { location: service } },
  };
  for (const [code, reply] of Object.entries(replies)) {
    const { url, calls } = await relay(t, () => reply);
    await assert.rejects(connect({ url: `${url}/base/` }).processOnce('t', 'a', never), { code });
    assert.equal(calls[0].path, '/base/v1/topics/t/claims');
  }
});

test('concurrent calls share one token refresh', async (t) => {
  const topic = await newTopic();
  const { url } = await relay(t, ({ headers }) =>
    headers.authorization === 'Bearer t2' ? undefined : { status: 401 },
  );
  let issued = 0;
  const client = connect({ url, token: async () => `t${++issued}\n` });
  await Promise.all([...'abcde'].map((key) => client.check(topic, key)));
  assert.equal(issued, 2);
  await assert.rejects(connect({ url, token: () => `t${++issued}` }).check(topic, 'a'), { advice: 'stop' });
  const tokens = ['expired', undefined, 't2'];
  assert.equal(
    (await connect({ url, token: () => tokens.shift() }).check(topic, 'after a failed refresh')).verdict,
    'first',
  );
});

test('a token function that fails or hangs holds the message, and secrets stay hidden', async () => {
  for (const token of [() => raise(new Error('s3cret')), () => 's3cret\nx', () => new Promise(() => {})]) {
    const error = await connect({ token, timeoutMs: 100, deadlineMs: 300 })
      .check('default', 'a')
      .catch((error) => error);
    assert.deepEqual([error.code, error.advice], ['token-unavailable', 'hold']);
    assert.doesNotMatch(inspect(error), /s3cret/);
  }
  assert.doesNotMatch(inspect(connect({ token: 's3cret' }), { depth: null, showHidden: true }), /s3cret/);
  assert.throws(
    () => connect({ url: 'http://a:s3cret@127.0.0.1' }),
    (error) => !inspect(error).includes('s3cret'),
  );
});

test("claims, extensions and completions carry the caller's trace", async (t) => {
  const topic = await newTopic();
  const { url, calls } = await relay(t);
  const context = new AsyncLocalStorage();
  const traceparent = `00-${'a'.repeat(32)}-${'b'.repeat(16)}-01`;
  const client = connect({ url, propagate: (headers) => (headers.traceparent = context.getStore()) });
  await client.check(topic, 'invalid', { traceparent: 'a\r\nb' });
  assert.equal(calls.pop().headers.traceparent, undefined);
  await client.check(topic, 'explicit', { traceparent });
  await context.run(traceparent, () => client.processOnce(topic, 'a', () => extended(calls), { leaseMs: 3000 }));
  for (const { headers } of calls) assert.equal(headers.traceparent, traceparent);
});

test('both threads use the private authority and the client certificate', async (t) => {
  const command = 'req -x509 -newkey ed25519 -nodes -keyout - -subj /CN=test -addext subjectAltName=IP:127.0.0.1';
  const pem = execFileSync('openssl', command.split(' '), { stdio: 'pipe', timeout: 60_000 });
  const tls = { ca: pem, cert: pem, key: pem };
  const { url, calls } = await relay(t, undefined, { ...tls, requestCert: true });
  await assert.rejects(connect({ url, deadlineMs: 500, tls: { cert: pem, key: pem } }).check('default', 'a'), {
    code: 'no-reply',
  });
  assert.equal(calls.length, 0);
  assert(
    (await connect({ url, tls }).processOnce(await newTopic(), 'a', () => extended(calls), { leaseMs: 3000 })).recorded,
  );
});

test('close leaves no connection open in either thread, and does not interrupt a check', async (t) => {
  const topic = await newTopic();
  const { url, calls, connections } = await relay(t);
  const clients = range(30).map(() => connect({ url }));
  await Promise.all(clients.map((client, key) => client.processOnce(topic, key, () => 1)));
  await clients[0].processOnce(topic, 'renewed', () => extended(calls), { leaseMs: 3000 });
  const checking = clients[0].check(topic, 'checked');
  await Promise.all(clients.map((client) => client.close()));
  assert.equal((await checking).verdict, 'first');
  assert.equal(calls.filter(({ path }) => path.endsWith('checks')).length, 1);
  await until(async () => (await connections()) === 0);
});
