import assert from 'node:assert/strict';
import { createRequire } from 'node:module';
import test from 'node:test';
import { NoEffect, OutcomeUnknown } from 'dedup-client';
import { claim, client, connect, lookUp, never, newTopic, raise, relay, state, until } from './support.mjs';

const timeout = new Error('timed out');
const deliver = (topic, key, error, through = client) => through.processOnce(topic, key, () => raise(error));

test("with on_failure: hold, only the handler's own NoEffect allows a retry", async () => {
  const topic = await newTopic({ on_failure: 'hold' });
  const busy = new NoEffect('busy');
  const otherCopy = createRequire(import.meta.url)('dedup-client');
  const cases = [
    [busy, 'released'],
    [busy, 'released'],
    [new otherCopy.NoEffect('busy'), 'released'],
    [new NoEffect('timed out', { cause: timeout }), 'released'],
    [new (class UnheardOf extends Error {})(), 'in_doubt'],
    [Object.assign(new Error(), { code: 'ECONNREFUSED' }), 'in_doubt'],
    [new Error('failed', { cause: busy }), 'in_doubt'],
    [new AggregateError([busy]), 'in_doubt'],
  ];
  for (const [key, [error, expected]] of cases.entries()) {
    await assert.rejects(deliver(topic, key, error), error.constructor);
    assert.equal(await state(topic, String(key)), expected, `case ${key}`);
  }
});

test('NoEffect speaks only for the innermost claim', async () => {
  const topic = await newTopic({ on_failure: 'hold' });
  const inner = () => deliver(topic, 'inner', new NoEffect('busy', { cause: timeout }));
  await assert.rejects(client.processOnce(topic, 'outer', inner), { code: 'handler-failed', advice: 'hold' });
  assert.deepEqual([await state(topic, 'inner'), await state(topic, 'outer')], ['released', 'in_doubt']);
});

test('claims that are cancelled in flight use no attempt', async (t) => {
  const topic = await newTopic({ max_attempts: 3, on_failure: 'hold' });
  for (let call = 0; call < 3; call++) {
    const controller = new AbortController();
    const { url } = await relay(t, ({ forward }) => forward().finally(() => controller.abort()));
    const cancelled = connect({ url });
    await assert.rejects(cancelled.processOnce(topic, 'a', never, { signal: controller.signal }), { code: 'aborted' });
    await cancelled.close();
  }
  assert.equal((await client.processOnce(topic, 'a', ({ attempt }) => attempt)).value, 1);
});

test('waiting behind a failing message does not hide an unknown outcome', async () => {
  const topic = await newTopic();
  await assert.rejects(
    client.processOnce(topic, 'b', () => raise(new OutcomeUnknown('?')), { leaseMs: 3000 }),
    OutcomeUnknown,
  );
  await until(async () => {
    const { at, record } = await lookUp(topic, 'b');
    return at > record.ends_at;
  });
  for (let round = 0; round < 4; round++) {
    await client.processBatch(topic, [...'ab'], () => raise(new Error('later')), { key: String });
  }
  const { attempt, previous } = await claim(topic, 'b');
  assert.deepEqual([attempt, previous.ended], [2, 'lapsed']);
});

test('a release keeps its kind if only its note is rejected', async (t) => {
  const topic = await newTopic({ on_failure: 'hold' });
  for (const status of [400, 403, 413]) {
    const rejection = { status, body: status === 400 ? { code: 'invalid-field', pointer: '/note' } : {} };
    const { url } = await relay(t, ({ body }) => (body.note ? rejection : undefined));
    await assert.rejects(deliver(topic, status, new NoEffect('busy'), connect({ url })), NoEffect);
    assert.equal(await state(topic, String(status)), 'released');
  }
});
