// Measures messages per second with a handler that does no work. run.sh starts the servers.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { request } from 'node:http';
import { createRequire } from 'node:module';
import { parseArgs } from 'node:util';
import { Client, idempotent } from '../../../shared/client-typescript/dist/index.mjs';

// Only require searches NODE_PATH.
const require = createRequire(import.meta.url);
const { IdempotencyConfig, makeIdempotent } = require('@aws-lambda-powertools/idempotency');
const { CachePersistenceLayer } = require('@aws-lambda-powertools/idempotency/cache');
const { createClient } = require('@redis/client');

// Kafka's default max.poll.records.
const POLL_SIZE = 500;
// Multiples of Powertools' rate.
const TARGETS = { 'processOnce new': 0.45, 'processOnce duplicate': 1, 'processBatch new': 10 };
// 20 KB as JSON, in many small objects, because the client inspects each of them.
const LARGE_RESULT = {
  items: Array.from({ length: 250 }, (_, cents) => ({ id: randomUUID(), cents, tags: ['book', 'gift'] })),
};

const option = (value) => ({ type: 'string', default: value });
const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: { rounds: option('7'), messages: option('1000'), 'stored-keys': option('0') },
});
const client = new Client({ url: positionals[0] });
const redis = await createClient({ url: `redis://127.0.0.1:${positionals[1]}` }).connect();

// Counting the calls keeps a consumer from being fast by being wrong.
let calls = 0;
let result;
const handler = async () => {
  calls++;
  return result;
};
const powertools = makeIdempotent(handler, {
  persistenceStore: new CachePersistenceLayer({ client: redis }),
  config: new IdempotencyConfig({ lambdaContext: { getRemainingTimeInMillis: () => 30_000 } }),
});
// The client has no HTTP middleware. A web application wraps its handler like this.
const wrapped = idempotent(handler, { client, topic: 'default', group: 'default', key: String, whenBlocked: 'throw' });

const post = (path, body) =>
  new Promise((resolve) => {
    request(positionals[0] + path, { method: 'POST', headers: { 'content-type': 'application/json' } }, (response) => {
      let text = '';
      response.on('data', (chunk) => (text += chunk)).on('end', () => resolve(JSON.parse(text)));
    }).end(JSON.stringify(body));
  });

const consumers = {
  // The cost of the service and node:http alone, without retries, renewal or checks of the result.
  async bareHttp(keys) {
    for (const key of keys) {
      const { verdict, claim_token, result: replayed } = await post('/v1/topics/default/claims', { key });
      if (replayed?.body) JSON.parse(replayed.body);
      if (verdict === 'duplicate') continue;
      const value = await handler();
      const stored = value && { media_type: 'application/json', body: JSON.stringify(value) };
      await post('/v1/claims/complete', { claim_token, outcome: 'succeeded', result: stored });
    }
  },
  async Powertools(keys) {
    for (const key of keys) await powertools(key);
  },
  async processOnce(keys) {
    for (const key of keys)
      await client.processOnce('default', key, handler, { group: 'default', whenBlocked: 'wait' });
  },
  async idempotent(keys) {
    for (const key of keys) await wrapped(key);
  },
  async processBatch(keys) {
    for (let start = 0; start < keys.length; start += POLL_SIZE) {
      const outcomes = await client.processBatch('default', keys.slice(start, start + POLL_SIZE), handler, {
        group: 'default',
        key: String,
      });
      assert(outcomes.every(({ advice }) => advice === 'ack'));
    }
  },
};

const newKeys = (length) => Array.from({ length }, () => randomUUID());
const median = (numbers) => numbers.toSorted((a, b) => a - b)[numbers.length >> 1];

async function measure(consume, keys) {
  const [startedAt, cpuBefore] = [performance.now(), process.cpuUsage()];
  await consume(keys);
  const { user, system } = process.cpuUsage(cpuBefore);
  return { rate: (keys.length * 1000) / (performance.now() - startedAt), cpuUs: (user + system) / keys.length };
}

for (let stored = 0; stored < Number(values['stored-keys']); stored += POLL_SIZE) {
  const keys = newKeys(POLL_SIZE);
  await Promise.all([consumers.processBatch(keys), ...keys.map((key) => powertools(key))]);
}

const samples = {};
const order = [
  ...Object.keys(consumers).map((name) => ({ name, suffix: '' })),
  ...['bareHttp', 'Powertools', 'processOnce'].map((name) => ({ name, suffix: ', 20 KB', returns: LARGE_RESULT })),
];
// Round 0 is the warm-up.
for (let round = 0; round <= Number(values.rounds); round++) {
  for (const { name, suffix, returns } of order.reverse()) {
    const keys = newKeys(Number(values.messages) * (name === 'processBatch' ? 10 : 1));
    calls = 0;
    result = returns;
    for (const phase of ['new', 'duplicate']) {
      const sample = await measure(consumers[name], keys);
      assert.equal(calls, keys.length, `${name} ran ${calls} handlers for ${keys.length} keys`);
      if (round > 0) (samples[`${name} ${phase}${suffix}`] ??= []).push(sample);
    }
  }
}
await redis.close();

const rates = (name) => samples[name].map(({ rate }) => Math.round(rate));
const table = {};
for (const name of Object.keys(samples)) {
  const ratio = median(rates(name)) / median(rates(name.replace(/^\w+/, 'Powertools')));
  const target = TARGETS[name];
  if (ratio < target) process.exitCode = 1;
  table[name] = {
    'messages/s': median(rates(name)),
    min: Math.min(...rates(name)),
    max: Math.max(...rates(name)),
    'CPU us': Math.round(median(samples[name].map(({ cpuUs }) => cpuUs))),
    ratio: Number(ratio.toFixed(2)),
    ...(target && { target: `${target} ${ratio < target ? 'FAIL' : 'PASS'}` }),
  };
}
console.table(table);
