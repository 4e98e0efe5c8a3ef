// The rules of the stand-in are compared with those of the service in tests/clients/conformance.
import assert from 'node:assert/strict';
import { createRequire } from 'node:module';
import test from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { Client, idempotent } from 'dedup-client';
import { InMemoryDedup } from 'dedup-client/testing';
import { connect, never, newTopic, node, raise, REQUIRED, state, until } from './support.mjs';

const require = createRequire(import.meta.url);
const attempt = (work) => work.attempt;
const lookUp = async (dedup, key) => (await dedup.request('POST', '/v1/topics/t/records/lookup', { key })).body.home;

test('a function that already holds its client uses the latest stand-in, until that is detached', async () => {
  const [client, topic] = [connect(), await newTopic()];
  let runs = 0;
  const pay = idempotent(() => ++runs, { client, topic, ...REQUIRED, key: (id) => id });
  const first = new InMemoryDedup().attach(client);
  assert.deepEqual([await pay('a'), await pay('a')], [1, 1]);
  await client.close();
  const second = new InMemoryDedup().attach(client);
  first.detach();
  assert.deepEqual([await pay('a'), await state(topic, 'a')], [2, 'absent']);
  second.detach();
  assert.deepEqual([await pay('a'), await state(topic, 'a')], [3, 'done']);
});

test('a call that outlives its test stays with its own stand-in', async () => {
  const client = new Client();
  const first = new InMemoryDedup().attach(client);
  await client.processOnce('t', 'a', () => void new InMemoryDedup().attach(client), REQUIRED);
  assert.equal((await lookUp(first, 'a')).state, 'done');
  assert.equal((await client.check('t', 'a')).verdict, 'first');
});

test("the CommonJS stand-in serves an ESM client, without calling the client's token function", async () => {
  const client = new Client({ token: never });
  const dedup = new (require('dedup-client/testing').InMemoryDedup)().attach(client);
  await client.processOnce('t', 'a', () => new Date(5), REQUIRED);
  assert.deepEqual((await dedup.client.processOnce('t', 'a', never, REQUIRED)).value, new Date(5));
});

test('under fake timers, concurrent duplicates wait for the first result', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout', 'setInterval', 'Date'] });
  const { client } = new InMemoryDedup();
  const calls = [{}, { waitMs: 60_000 }, { whenBlocked: 'wait' }].map((options, index) =>
    client.processOnce('t', 'a', () => setImmediate(index), { ...REQUIRED, ...options }),
  );
  assert.deepEqual(
    (await Promise.all(calls)).map(({ value }) => value),
    [0, 0, 0],
  );
});

test('advance ends a lease, which wakes a waiting claim, and then the window', async () => {
  const dedup = new InMemoryDedup().topic('t', { leaseMs: 3_600_000 });
  await dedup.request('POST', '/v1/topics/t/claims', { key: 'a' });
  const waiting = dedup.client.processOnce('t', 'a', attempt, { ...REQUIRED, waitMs: 60_000 });
  await setImmediate();
  dedup.advance(3_600_000);
  assert.equal((await Promise.race([waiting, setImmediate()]))?.value, 2);
  dedup.advance(86_400_000);
  assert.equal((await dedup.client.processOnce('t', 'a', attempt, REQUIRED)).value, 1);
});

test('a cancellation ends a wait inside the stand-in', { timeout: 10_000 }, async () => {
  const { client } = new InMemoryDedup();
  const controller = new AbortController();
  await client.processOnce(
    't',
    'a',
    async () => {
      const waiting = client.processOnce('t', 'a', never, { ...REQUIRED, waitMs: 60_000, signal: controller.signal });
      await setImmediate();
      controller.abort();
      await assert.rejects(waiting, { code: 'aborted' });
    },
    REQUIRED,
  );
});

test('a running handler keeps its lease, and is aborted when an operator ends it', async () => {
  const dedup = new InMemoryDedup().topic('t', { leaseMs: 3000 });
  const leaseEnd = async () => (await lookUp(dedup, 'a')).record.ends_at;
  const handler = async ({ signal }) => {
    const granted = await leaseEnd();
    await until(async () => (await leaseEnd()) > granted);
    await dedup.request('POST', '/v1/topics/t/records/force-release', { key: 'a', reason: 'test' });
    await until(() => signal.aborted);
    throw signal.reason;
  };
  await assert.rejects(dedup.client.processOnce('t', 'a', handler, REQUIRED), /the service has ended the claim/);
});

test("a batch follows the topic's policy", async () => {
  const { client } = new InMemoryDedup().topic('t', { onFailure: 'hold' });
  const codes = async () =>
    (
      await client.processBatch('t', ['a', 'b'], (id) => id === 'a' || raise(new Error()), {
        group: 'default',
        key: String,
      })
    ).map(({ error, result }) => (error ? error.code : result.duplicate));
  assert.deepEqual(
    [await codes(), await codes()],
    [
      [false, undefined],
      [true, 'in_doubt'],
    ],
  );
});

test('resolve frees a held key of the given group', async () => {
  const dedup = new InMemoryDedup().topic('t', { onFailure: 'hold' });
  const deliver = (handler) => dedup.client.processOnce('t', 'a', handler, { group: 'pay', whenBlocked: 'throw' });
  await assert.rejects(
    deliver(() => raise(new Error('declined'))),
    /declined/,
  );
  await assert.rejects(dedup.resolve('t', 'a', 'retry'), { code: 'record-not-found' });
  await assert.rejects(deliver(never), { code: 'in_doubt' });
  await dedup.resolve('t', 'a', 'retry', { group: 'pay' });
  assert.equal((await deliver(attempt)).value, 1);
});

test('resolve stores a result', async () => {
  for (const result of [{ a: 1 }, null, undefined, 'paid']) {
    const dedup = new InMemoryDedup();
    await dedup.request('POST', '/v1/topics/t/claims', { key: 'a' });
    await dedup.resolve('t', 'a', 'succeeded', { force: true, result });
    assert.deepEqual((await dedup.client.processOnce('t', 'a', never, REQUIRED)).value, result);
  }
});

test('resolve takes a fence and force', async () => {
  const dedup = new InMemoryDedup();
  const claim = async () => (await dedup.request('POST', '/v1/topics/t/claims', { key: 'a' })).body;
  const { fence } = await claim();
  await assert.rejects(dedup.resolve('t', 'a', 'retry'), { code: 'unfinished-claims' });
  for (const verdict of ['first', 'in_progress']) {
    await dedup.resolve('t', 'a', 'retry', { fence, force: true });
    assert.equal((await claim()).verdict, verdict);
  }
});

test('a message that is older than the window is rejected', async () => {
  const dedup = new InMemoryDedup();
  const key = { key: 'a', sentAt: new Date() };
  assert.equal((await dedup.client.processOnce('t', key, attempt, REQUIRED)).value, 1);
  dedup.advance(86_400_000);
  await assert.rejects(dedup.client.processOnce('t', key, never, REQUIRED), {
    code: 'outside_window',
    advice: 'dead_letter',
  });
});

test('an unsupported format rejects even a call that would wait', async () => {
  const { client } = new InMemoryDedup();
  const options = { group: 'default', whenBlocked: 'wait', signal: AbortSignal.timeout(60_000) };
  await assert.rejects(client.processOnce('t', { key: 'a', sentAt: new Date().toUTCString() }, never, options), {
    code: 'unsupported-in-memory',
    advice: 'stop',
    message: /a sent_at other than.*real service/,
  });
});

test('bad arguments throw at once', () => {
  const dedup = new InMemoryDedup();
  assert.throws(() => dedup.topic('t', { on_failure: 'hold' }), /unknown field on_failure; use .*onFailure/);
  assert.throws(() => dedup.topic('t', { onFailure: 'held' }), { name: 'DedupError', message: /one of retry, hold/ });
  for (const duration of [-1, NaN, '1s']) assert.throws(() => dedup.advance(duration), /milliseconds/);
  for (const client of [undefined, {}]) assert.throws(() => dedup.attach(client), /takes a Client/);
});

test('the stand-in needs no thread, and leaves nothing that keeps the process alive', async () => {
  const program = `import { InMemoryDedup } from 'dedup-client/testing';
    const { client } = new InMemoryDedup();
    const call = () => client.processOnce('t', 'a', () => 'paid', { group: 'g', whenBlocked: 'throw', waitMs: 600_000 });
    const [, { value }] = await Promise.all([call(), call()]);
    console.log(value, process.getActiveResourcesInfo().filter((name) => /Timeout|TCP|Port/.test(name)));`;
  assert.equal(await node(['--permission', '--allow-fs-read=*', '--input-type=module', '-e', program]), 'paid []\n');
});
