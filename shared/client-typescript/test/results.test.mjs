import assert from 'node:assert/strict';
import { exec, execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { createReadStream, createWriteStream } from 'node:fs';
import { open } from 'node:fs/promises';
import { IncomingMessage } from 'node:http';
import { Socket } from 'node:net';
import { parse } from 'node:querystring';
import { Duplex, PassThrough, pipeline, Readable, Stream, Writable } from 'node:stream';
import test from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { runInNewContext } from 'node:vm';
import { currentWork, idempotent, NoEffect } from 'dedup-client';
import winston from 'winston';
import {
  claim,
  client,
  connect,
  never,
  newTopic,
  node,
  range,
  relay,
  rest,
  scratch,
  state,
  warnings,
} from './support.mjs';

const UNAVAILABLE = { code: 'result-unavailable', advice: 'dead_letter' };

test('a duplicate gets an equal value', async () => {
  const topic = await newTopic();
  const values = [
    ...[undefined, null, false, 0, 1.5, NaN, 2 ** 60, 2n ** 64n, '', '12', '\ufeff€\0', 'a\ud800'],
    ...[
      Buffer.from(range(256)),
      Buffer.from('text'),
      Buffer.alloc(0),
      [undefined],
      Object.assign([], { count: 1 }),
      { a: [1, { b: null }] },
    ],
    { at: new Date(), pdf: Buffer.of(0xff), tags: new Set([1n]), totals: new Map([['a', Float64Array.of(1)]]) },
  ];
  for (const [key, value] of values.entries()) {
    assert.equal((await client.processOnce(topic, key, () => value)).value, value);
    assert.deepEqual(await client.processOnce(topic, key, never), {
      duplicate: true,
      hasValue: true,
      value,
      recorded: true,
    });
  }
});

test('plain data is stored as JSON, even from another realm', async () => {
  const topic = await newTopic();
  await client.processOnce(topic, 'a', () => runInNewContext('({ paid: [1], note: undefined })'));
  assert.deepEqual((await claim(topic, 'a')).result, {
    media_type: 'application/json',
    headers: {},
    body: '{"paid":[1]}',
  });
});

test('decoded data is stored like a literal, whatever its fields are called', async () => {
  const topic = await newTopic();
  const literal = { constructor: 'a', then: 'b', next: 'c', pipe: 'd', subscribe: 'e' };
  const withBookkeeping = Object.defineProperty({ ...literal, [Symbol()]: never }, 'raw', { value: new Response() });
  for (const [key, value] of [literal, parse(String(new URLSearchParams(literal))), withBookkeeping].entries()) {
    await client.processOnce(topic, key, () => value);
    assert.deepEqual((await client.processOnce(topic, key, never)).value, literal);
  }
});

test('a value that cannot be replayed completes the key, and reading it later is an error', async (t) => {
  const file = await open('package.json');
  t.after(() => file.close());
  const topic = await newTopic();
  const cycle = {};
  cycle.self = cycle;
  for (const [key, value] of [
    [new Date(), new (class Money {})()],
    cycle,
    { never },
    new Response(),
    new (class Rows extends Array {})(),
    Object.defineProperty({}, 'readable', { get: never, enumerable: true }),
    new (class Map {
      *[Symbol.iterator]() {}
    })(),
    winston.createLogger({ transports: new winston.transports.Stream({ stream: new PassThrough() }) }).info('charged'),
    new Socket(),
    new Socket().end(),
    process.stdout,
    file,
    createReadStream('package.json'),
    new IncomingMessage(new Socket()),
    new (class Cursor extends Readable {})(),
    { body: Readable.from('a') },
    new Map([['a', 1]]).values(),
    new Intl.Segmenter().segment('ab'),
    { next: never, [Symbol.asyncIterator]: never },
    { '@@observable': never, subscribe: never },
    { rows: (function* () {})(), updates: { pipe: never, subscribe: never } },
    [Promise.resolve(Readable.from('a'))],
    'x'.repeat(70_000),
  ].entries()) {
    warnings.length = 0;
    assert.equal((await client.processOnce(topic, key, () => value)).value, value);
    assert.match(warnings.join(), /duplicates will not get/);
    const duplicate = await client.processOnce(topic, key, never);
    assert.equal(duplicate.hasValue, false);
    assert.throws(() => duplicate.value, UNAVAILABLE);
  }
});

test('a result that outgrows a request only when it is escaped is not sent', async () => {
  warnings.length = 0;
  assert.equal((await client.processOnce(await newTopic(), 'a', () => '\0'.repeat(180_000))).recorded, true);
  assert.match(warnings.join(), /because it is too large/);
});

test('the error for a missing result names its cause', async (t) => {
  const topic = await newTopic();
  const read = async (key, from = client) => (await from.processOnce(topic, key, never)).value;
  await client.processOnce(topic, 'large', () => 'x'.repeat(70_000));
  await assert.rejects(read('large'), /has expired, or was too large/);
  await claim(topic, 'resolved');
  await rest(`/v1/topics/${topic}/records/resolve`, { key: 'resolved', as: 'succeeded', force: true, reason: 'test' });
  await assert.rejects(read('resolved'), /completed without a result/);
  const archive = await relay(t, async ({ forward }) => ({
    status: 200,
    body: { ...(await forward()).body, tier: 'cold' },
  }));
  await assert.rejects(read('resolved', connect({ url: archive.url })), /has expired/);
});

test("another client's 64-bit integer is not rounded", async () => {
  const topic = await newTopic();
  const { claim_token } = await claim(topic, 'a');
  const result = { media_type: 'application/json', body: '{"id":9007199254740993}' };
  await rest('/v1/claims/complete', { claim_token, outcome: 'succeeded', result });
  await assert.rejects(
    idempotent(never, { client, topic, group: 'default', whenBlocked: 'throw', key: () => 'a' })(),
    UNAVAILABLE,
  );
});

test('a rounded number is found at any depth, and digits in a string are kept', async () => {
  const topic = await newTopic();
  const read = async (key, body) => {
    const { claim_token } = await claim(topic, key);
    const result = { media_type: 'application/json', body };
    await rest('/v1/claims/complete', { claim_token, outcome: 'succeeded', result });
    return (await client.processOnce(topic, key, never)).value;
  };
  const rounded = ['9007199254740993', '[1,{"a":[null,-9007199254740993]}]', '{"__proto__":1e400}'];
  for (const [index, body] of rounded.entries()) await assert.rejects(read(`rounded-${index}`, body), UNAVAILABLE);
  assert.deepEqual(await read('exact', '["9007199254740993",9007199254740991]'), ['9007199254740993', 2 ** 53 - 1]);
});

test('a handler may reuse its buffer', async () => {
  const topic = await newTopic();
  const scratch = Buffer.alloc(1);
  await client.processBatch(topic, [1, 2, 3], (n) => scratch.fill(n), { key: String });
  for (const n of [1, 2, 3]) assert.deepEqual((await client.processOnce(topic, n, never)).value, Buffer.of(n));
});

test('lazy or running work neither completes nor releases the key', async () => {
  const topic = await newTopic();
  const values = [
    (function* () {})(),
    (async function* () {})(),
    { pipe() {}, subscribe() {} },
    Readable.from('a'),
    Duplex.from(['a']),
    new ReadableStream(),
    new PassThrough().pipe(new PassThrough()),
    new IncomingMessage(new Socket()).on('data', never),
    // What the library `request` returns while it is sending.
    Object.assign(new Stream(), { readable: true, writable: true }),
    [{ then: never }],
    [Promise.resolve([{ then: never }])],
  ];
  for (const [key, value] of values.entries()) {
    await assert.rejects(
      client.processOnce(topic, key, () => value),
      { code: 'not-a-result', advice: 'stop' },
      `case ${key}`,
    );
    assert.equal(await state(topic, String(key)), 'in_progress', `case ${key}`);
  }
});

test("a nested call's unfinished work does not release the outer key", async () => {
  const topic = await newTopic();
  const inner = () => client.processOnce(topic, 'inner', () => Readable.from('a'));
  await assert.rejects(client.processOnce(topic, 'outer', inner));
  assert.equal(await state(topic, 'outer'), 'in_progress');
});

test("a child process or a pipe's destination is awaited", async (t) => {
  const topic = await newTopic();
  const file = () => createWriteStream(`${scratch(t)}/receipt`);
  const exited = exec('exit 3');
  await once(exited, 'close');
  for (const [key, [handler, field, expected]] of [
    [() => exec('true'), 'exitCode', 0],
    [() => spawn('head', ['-c', '1000000', '/dev/zero']), 'exitCode', 0],
    [() => exited, 'exitCode', 3],
    [() => Readable.from('abc').pipe(file()), 'bytesWritten', 3],
    [() => pipeline(Readable.from('abc'), file(), () => {}), 'bytesWritten', 3],
    [() => Readable.from('abc').pipe(file(), { end: false }), 'writable', true],
  ].entries()) {
    assert.equal((await client.processOnce(topic, key, handler)).value[field], expected, `case ${key}`);
    assert.equal(await state(topic, String(key)), 'done', `case ${key}`);
  }
});

test("the wait for a child ends at its exit, even if a daemon has inherited the child's output", async () => {
  // The daemon runs until this descriptor closes.
  const child = () => spawn('sh', ['-c', 'cat <&3 &'], { stdio: ['ignore', 'pipe', 'pipe', 'pipe'] });
  const { value } = await client.processOnce(await newTopic(), 'a', child, { signal: AbortSignal.timeout(60_000) });
  value.stdio[3].destroy();
  assert.equal(value.exitCode, 0);
});

test("the process does not exit while it waits for an unref'd child", async () => {
  const topic = await newTopic();
  const program = `new (require('dedup-client').Client)().processOnce('${topic}', 'a', () => {
    const child = require('child_process').spawn('sleep', ['0.2'], { detached: true, stdio: 'ignore' });
    child.unref();
    return child;
  }, { group: 'default', whenBlocked: 'throw' })`;
  await node(['-e', program]);
  assert.equal(await state(topic, 'a'), 'done');
});

test('a child process or pipe that fails or is cancelled has an unknown outcome', async (t) => {
  const topic = await newTopic();
  const missing = `${scratch(t)}/missing/file`;
  const cancel = new AbortController();
  for (const [key, handler] of [
    () => exec('exit 1'),
    () => execFile(missing),
    () => Readable.from('a').pipe(createWriteStream(missing)),
    () => pipeline(createReadStream(missing), new Writable(), () => {}),
    () => new Readable({ read: () => cancel.abort() }).pipe(new Writable()),
  ].entries()) {
    const processing = client.processOnce(topic, key, handler, { signal: cancel.signal });
    await assert.rejects(processing, { code: 'outcome-unknown' }, `case ${key}`);
    assert.equal(await state(topic, String(key)), 'in_progress', `case ${key}`);
  }
});

test('promises inside a result are awaited, and a rejection makes the outcome unknown', async () => {
  const topic = await newTopic();
  let seen;
  const charge = async (key) => (seen = await setImmediate().then(() => state(topic, key)));
  await client.processOnce(topic, 'a', () => ({ receipts: [charge('a')] }));
  assert.deepEqual([seen, await state(topic, 'a')], ['in_progress', 'done']);
  const partly = () => [charge('b'), Promise.reject(new NoEffect('busy'))];
  await assert.rejects(client.processOnce(topic, 'b', partly), { code: 'outcome-unknown' });
  assert.equal(await state(topic, 'b'), 'in_progress');
});

test('idempotent keeps the name, the arguments and this, and requires a group', async () => {
  const options = { client, topic: await newTopic(), key: (id) => id, whenBlocked: 'throw' };
  function pay(id, amount) {
    this.total += amount;
    return currentWork().key;
  }
  const account = { total: 0, pay: idempotent(pay, { ...options, group: 'pay' }) };
  assert.deepEqual([await account.pay('a', 5), await account.pay('a', 5), account.total], ['a', 'a', 5]);
  assert.deepEqual([account.pay.name, account.pay.length], ['pay', 2]);
  assert.throws(() => idempotent(pay, options), /group/);
});
