import assert from 'node:assert/strict';
import { createRequire } from 'node:module';
import test from 'node:test';
import { happened, idempotent, NoEffect, notHappened, PermanentFailure } from 'dedup-client';
import { InMemoryDedup } from 'dedup-client/testing';
import { client, connect, never, newTopic, raise, relay, REQUIRED, resolve, state, until } from './support.mjs';

const AT_ONCE = { verifyAfterMs: 0 };
const WAIT = { whenBlocked: 'wait' };
const fail = () => raise(new Error('connection reset'));
const attempt = (work) => work.attempt;

/** Returns a topic in which these keys are in doubt. */
async function topicInDoubt(keys = ['a'], policy = {}) {
  const topic = await newTopic({ on_failure: 'hold', ...policy });
  for (const key of keys) await assert.rejects(client.processOnce(topic, key, fail), /connection reset/);
  return topic;
}

test("verify gets an idempotent function's arguments, and its result is stored like the function's", async () => {
  const topic = await topicInDoubt();
  const charge = { paidAt: new Date(0), cents: 990n };
  const calls = [];
  function verify(...args) {
    calls.push([this.name, ...args]);
    // Another copy of the package creates the answer.
    return createRequire(import.meta.url)('dedup-client').happened(charge);
  }
  const pay = idempotent(never, { ...REQUIRED, ...AT_ONCE, client, topic, key: (id) => id, verify });
  const shop = { name: 'shop', pay };
  assert.deepEqual([await shop.pay('a', 990), await shop.pay('a', 990)], [charge, charge]);
  assert.deepEqual(calls, [['shop', 'a', 990]]);
});

test('happened needs no result', async () => {
  const result = await client.processOnce(await topicInDoubt(), 'a', never, { ...AT_ONCE, verify: () => happened() });
  assert.deepEqual(result, { duplicate: false, hasValue: true, value: undefined, recorded: true });
});

test('a batch verifies its keys in doubt, and claims one key at a time', async (t) => {
  const topic = await topicInDoubt(['b', 'c', 'd']);
  const { url, calls } = await relay(t);
  const verify = (id) => ({ b: () => happened('found'), c: notHappened, d: fail })[id]();
  const options = { ...AT_ONCE, key: String, verify };
  const outcomes = await connect({ url }).processBatch(topic, [...'abcde'], (_, work) => work.attempt, options);
  const summary = outcomes.map(({ result, error }) => result?.value ?? error.code);
  assert.deepEqual(summary, [1, 'found', 2, 'in_doubt', 'not-started']);
  assert(!calls.some(({ path }) => path.endsWith('/batch')));
});

test('a failed verification warns once, sends only the type, and leaves the key in doubt', async (t) => {
  const topic = await topicInDoubt();
  const { url, calls } = await relay(t);
  const errors = [new RangeError('secret'), new NoEffect('secret'), new PermanentFailure('secret')];
  const values = [undefined, null, true, { id: 'charge' }, notHappened];
  for (const [verify, name] of [
    ...errors.map((error) => [() => raise(error), error.name]),
    ...values.map((value) => [() => value, 'TypeError']),
    [() => Promise.reject(errors[2]), 'PermanentFailure'],
    [() => happened(Promise.resolve(null)), 'TypeError'],
  ]) {
    const warnings = [];
    const verifying = connect({ url, onWarning: (text) => warnings.push(text) });
    const error = await verifying.processOnce(topic, 'a', never, { ...AT_ONCE, verify }).catch((error) => error);
    assert.deepEqual([error.code, error.advice, error.handlerRan, error.cause.name], ['in_doubt', 'hold', false, name]);
    assert.deepEqual([warnings.length, warnings[0].includes(error.cause.message)], [1, true]);
    assert.deepEqual([calls.at(-1).body.note, await state(topic, 'a')], [name, 'in_doubt']);
  }
});

test('a key that has not settled is held no longer than without verify', async () => {
  const topic = await topicInDoubt();
  for (const whenBlocked of ['throw', 'waitUnlessInDoubt']) {
    const processing = client.processOnce(topic, 'a', never, { whenBlocked, verify: never });
    await assert.rejects(processing, { code: 'in_doubt', retryAfterMs: 1000, message: /can be verified in/ });
  }
});

test('a waiting call claims again when the key has settled', async (t) => {
  const topic = await topicInDoubt();
  const times = [];
  const { url } = await relay(t, ({ path, body }) => {
    if (!path.endsWith('/claims') || times.push(performance.now()) > 1) return undefined;
    return { status: 200, body: { ...body, verdict: 'in_doubt', retry_after_ms: 50 } };
  });
  const { value } = await connect({ url }).processOnce(topic, 'a', attempt, {
    ...WAIT,
    ...AT_ONCE,
    verify: notHappened,
  });
  assert.equal(value, 2);
  assert(times[1] - times[0] < 2000);
});

test('a waiting call verifies again after a failure', async () => {
  const answers = [fail, notHappened];
  const options = { ...WAIT, ...AT_ONCE, verify: () => answers.shift()() };
  assert.equal((await client.processOnce(await topicInDoubt(), 'a', attempt, options)).value, 2);
});

test('a waiting call notices an operator before the key has settled', async () => {
  const topic = await topicInDoubt();
  const waiting = connect({ onWarning: () => resolve(topic, 'a', 'succeeded') });
  assert((await waiting.processOnce(topic, 'a', never, { ...WAIT, verify: never })).duplicate);
});

test("a waiting call follows an operator's decision that overtakes its verification", async () => {
  for (const answer of [notHappened(), happened('found')]) {
    const topic = await topicInDoubt();
    const verify = () => resolve(topic, 'a', 'failed', { force: true }).then(() => answer);
    const processing = client.processOnce(topic, 'a', never, { ...WAIT, ...AT_ONCE, verify });
    await assert.rejects(processing, { code: 'permanent-failure' });
  }
});

test('the handler does not run without attempts left', async () => {
  const topic = await topicInDoubt(['a'], { max_attempts: 1 });
  const processing = client.processOnce(topic, 'a', never, { ...WAIT, ...AT_ONCE, verify: notHappened });
  await assert.rejects(processing, { code: 'exhausted' });
});

test('an unconfirmed attempt is released as not started', async (t) => {
  const topic = await topicInDoubt();
  const outage = { status: 503, body: { code: 'home-unavailable', retry_after_ms: 1e6 } };
  const { url, calls } = await relay(t, (call) =>
    call.body.not_happened ? call.forward().then(() => outage) : undefined,
  );
  const options = { ...AT_ONCE, verify: notHappened };
  await assert.rejects(connect({ url }).processOnce(topic, 'a', never, options), { advice: 'hold', handlerRan: false });
  assert.equal(calls.at(-1).body.kind, 'not_started');
  assert.equal((await client.processOnce(topic, 'a', attempt, options)).value, 2);
});

test('a cancellation ends a verification that hangs', async () => {
  const topic = await topicInDoubt();
  for (const whenBlocked of ['throw', 'wait']) {
    const caller = new AbortController();
    const verify = () => new Promise(() => caller.abort());
    const processing = client.processOnce(topic, 'a', never, {
      ...AT_ONCE,
      whenBlocked,
      verify,
      signal: caller.signal,
    });
    await assert.rejects(processing, { code: 'aborted' });
  }
});

test('withdrawing an unanswered claim starts no verification', async (t) => {
  const topic = await newTopic({ on_failure: 'hold' });
  const caller = new AbortController();
  const { url, calls } = await relay(t, (call) =>
    call.body.verify ? call.forward().then(() => (caller.abort(), 'drop')) : undefined,
  );
  const options = { verify: never, signal: caller.signal };
  await assert.rejects(connect({ url }).processOnce(topic, 'a', never, options), { code: 'aborted' });
  await until(() => calls.at(-1).body.kind === 'not_started');
});

test('a wrong configuration stops even a waiting call', async () => {
  const topic = await newTopic();
  const processing = client.processOnce(topic, 'a', never, { ...WAIT, verify: never });
  await assert.rejects(processing, { code: 'invalid-field', advice: 'stop' });
  const invalid = [
    AT_ONCE,
    { verify: true },
    ...[-1, 0.5, 86_400_001].map((verifyAfterMs) => ({ verify: never, verifyAfterMs })),
  ];
  for (const options of invalid) {
    const error = { code: 'invalid-argument', message: /^verify/ };
    await assert.rejects(client.processOnce(topic, 'a', never, { ...WAIT, ...options }), error);
    await assert.rejects(client.processBatch(topic, ['a'], never, { key: String, ...options }), error);
    assert.throws(() => idempotent(never, { ...REQUIRED, client, topic, key: String, ...options }), error);
  }
});

test("the stand-in verifies a key once its clock has passed the default's two minutes", async () => {
  const dedup = new InMemoryDedup().topic('payments', { onFailure: 'hold' });
  const pay = (handler) => dedup.client.processOnce('payments', 'a', handler, { ...REQUIRED, verify: notHappened });
  await assert.rejects(pay(fail), /connection reset/);
  dedup.advance(60_000);
  await assert.rejects(pay(never), { code: 'in_doubt' });
  dedup.advance(60_000);
  assert.equal((await pay(attempt)).value, 2);
});
