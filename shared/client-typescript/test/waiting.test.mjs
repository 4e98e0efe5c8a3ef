import assert from 'node:assert/strict';
import test from 'node:test';
import { Client, idempotent, NoEffect } from 'dedup-client';
import { claim, client, connect, lookUp, never, newTopic, OUTAGE, raise } from './support.mjs';
import { reaches, relay, resolve, rest, state, until } from './support.mjs';

const WAIT = { whenBlocked: 'wait' };

/** Returns a client, and a function that waits until the client has logged a matching warning. */
function logging(options) {
  const log = [];
  const logged = (pattern) => until(() => log.some((line) => pattern.test(line)));
  return { waiter: connect({ onWarning: (line) => log.push(line), ...options }), log, logged };
}

async function topicWithKeyInDoubt() {
  const topic = await newTopic({ on_failure: 'hold' });
  await assert.rejects(client.processOnce(topic, 'a', () => raise(new Error('failed'))));
  return topic;
}

test('a wait', { concurrency: true }, async (t) => {
  const subtests = [];
  const it = (name, body) => subtests.push(t.test(name, body));

  for (const whenBlocked of ['wait', 'waitUnlessInDoubt']) {
    it(`with ${whenBlocked} outlasts another worker's claim, and logs once`, async (t) => {
      const topic = await newTopic();
      const { claim_token } = await claim(topic, 'a');
      const { url, calls } = await relay(t);
      const { waiter, log } = logging({ url });
      const call = idempotent(() => 'paid', { client: waiter, topic, group: 'default', key: () => 'a', whenBlocked })();
      await Promise.race([call, until(() => calls.length >= 3)]);
      await rest('/v1/claims/release', { claim_token });
      assert.equal(await call, 'paid');
      assert.equal(log.filter((line) => /"a".*in_progress/.test(line)).length, 1);
    });
  }

  it('lasts until an operator resolves the key, unless it is waitUnlessInDoubt', async () => {
    const topic = await topicWithKeyInDoubt();
    const impatient = client.processOnce(topic, 'a', never, { whenBlocked: 'waitUnlessInDoubt' });
    await assert.rejects(impatient, { code: 'in_doubt', advice: 'hold', handlerRan: false });
    const { waiter, logged } = logging();
    const call = waiter.processOnce(topic, 'a', () => 'paid', WAIT);
    await logged(/in_doubt/);
    await resolve(topic, 'a', 'retry');
    assert.equal((await call).value, 'paid');
  });

  for (const status of [503, 401, 404]) {
    it(`logs at once, and goes on, while the service returns ${status}`, async (t) => {
      let fault = { status };
      const { url, calls } = await relay(t, () => fault);
      const { waiter, log } = logging({ url });
      const call = waiter.processOnce(await newTopic(), 'a', () => 'paid', WAIT);
      await Promise.race([call, until(() => calls.length > 1)]);
      assert.match(log[0], new RegExp(`^waiting for .*http-${status}`));
      fault = undefined;
      assert.equal((await call).value, 'paid');
    });
  }

  it('recovers its own grant after an outage that outlasts the lease', async (t) => {
    const topic = await newTopic({ on_failure: 'hold', lease_ms: 3000 });
    let isDown = true;
    const { url, calls } = await relay(t, async ({ forward }) => {
      if (isDown) return calls.length === 1 ? forward().then(() => 'drop') : OUTAGE;
    });
    const call = connect({ url }).processOnce(topic, 'a', ({ attempt }) => attempt, WAIT);
    await Promise.race([call, reaches(topic, 'a', 'in_doubt')]);
    isDown = false;
    assert.equal((await call).value, 1);
  });

  it('never repeats a handler, and does not delay a rejected message', async () => {
    const topic = await newTopic();
    await claim(topic, 'held');
    let runs = 0;
    const handler = () => (runs++, client.processOnce(topic, 'held', never, { whenBlocked: 'throw' }));
    await assert.rejects(client.processOnce(topic, 'a', handler, WAIT), { code: 'handler-failed' });
    assert.equal(runs, 1);
    await assert.rejects(client.processOnce(topic, '', never, WAIT), { advice: 'dead_letter' });
    await assert.rejects(client.processOnce(topic, Promise.resolve('a'), never, WAIT), { code: 'invalid-argument' });
  });

  it('ends when the signal aborts', async () => {
    const { waiter, logged } = logging();
    const controller = new AbortController();
    const call = waiter.processOnce(await topicWithKeyInDoubt(), 'a', never, { ...WAIT, signal: controller.signal });
    await Promise.race([call, logged(/in_doubt/)]);
    controller.abort();
    await assert.rejects(call, { code: 'aborted', advice: 'hold', handlerRan: false });
  });

  it('does not pass its signal to the handler, so a shutdown leaves no key in doubt', async () => {
    const topic = await newTopic({ on_failure: 'hold' });
    const controller = new AbortController();
    const handler = (work) => (controller.abort(), work.signal.throwIfAborted());
    await client.processOnce(topic, 'a', handler, { ...WAIT, signal: controller.signal });
    assert.equal(await state(topic, 'a'), 'done');
  });

  it('passes a timeout to the handler, and lets the lease of one that hangs expire', async () => {
    const topic = await newTopic({ lease_ms: 2000 });
    const controller = new AbortController();
    const handler = async (work) => {
      controller.abort(new DOMException('too slow', 'TimeoutError'));
      assert.equal(work.signal.reason, controller.signal.reason);
      await until(() => lookUp(topic, 'a').then(({ at, record }) => at > record.ends_at));
    };
    await client.processOnce(topic, 'a', handler, { ...WAIT, signal: controller.signal });
    assert.equal(await state(topic, 'a'), 'done');
  });

  await Promise.all(subtests);
});

test('a call leaves a slow completion to the background, unless the deadline is explicit', async (t) => {
  const topic = await newTopic();
  // The retry is due after the default limit, but within the deadline.
  const delayed = new Set();
  const { url } = await relay(t, ({ body: { claim_token, outcome } }) => {
    if (!outcome || delayed.has(claim_token)) return undefined;
    delayed.add(claim_token);
    return { ...OUTAGE, body: { ...OUTAGE.body, retry_after_ms: 4000 } };
  });
  const calls = [undefined, 30_000].flatMap((deadlineMs) => {
    const client = connect({ url, deadlineMs });
    return [
      client.processOnce(topic, `wait-${Number(!deadlineMs)}`, () => 1, WAIT),
      client
        .processBatch(topic, [`batch-${Number(!deadlineMs)}`], () => 1, { key: String })
        .then(([one]) => one.result),
    ];
  });
  assert.deepEqual(
    (await Promise.all(calls)).map(({ recorded }) => recorded),
    [false, false, true, true],
  );
  for (const key of ['wait-1', 'batch-1']) await reaches(topic, key, 'done');
});

test('a wrong option fails when the function is wrapped, before it can fail a message', () => {
  const options = { client, topic: 'orders', group: 'pay', key: String, ...WAIT };
  for (const wrong of [{ whenBlocked: 'raise' }, { topic: 'a/b' }, { groupId: 'a' }]) {
    assert.throws(() => idempotent(never, { ...options, ...wrong }), { code: 'invalid-argument' });
  }
  assert.throws(() => idempotent(never), { code: 'invalid-argument', message: /needs the option client/ });
});

test('a call without a group or whenBlocked is rejected before any claim', async (t) => {
  const { url, calls } = await relay(t);
  const client = new Client({ url });
  const rejection = (message) => ({ code: 'invalid-argument', advice: 'stop', message });
  const noGroup = (call) => rejection(new RegExp(`^${call} needs a group .* must pass "default" to keep its keys`));
  const noChoice = rejection(/needs whenBlocked.*consumer, pass 'wait'.*web request, pass 'throw'/);
  const wrap = (options) => () => idempotent(never, { client, topic: 't', key: String, ...options });
  await assert.rejects(client.processOnce('t', 'a', never), noGroup('processOnce'));
  for (const group of [undefined, null, '']) {
    await assert.rejects(client.processOnce('t', 'a', never, { group, ...WAIT }), noGroup('processOnce'));
    await assert.rejects(client.processBatch('t', [...'ab'], never, { group, key: String }), noGroup('processBatch'));
    assert.throws(wrap({ group, ...WAIT }), noGroup('idempotent'));
  }
  for (const options of [{ group: 'g' }, { group: 'g', waitMs: 1000 }]) {
    await assert.rejects(client.processOnce('t', 'a', never, options), noChoice);
    assert.throws(wrap(options), noChoice);
  }
  assert.deepEqual(calls, []);
});

test("with whenBlocked: 'throw'", { concurrency: true }, async (t) => {
  const subtests = [];
  const it = (name, body) => subtests.push(t.test(name, body));
  const hang = () => new Promise(() => {});
  async function inFiveSeconds(call) {
    const start = performance.now();
    const outcome = await call.catch((error) => error);
    assert(performance.now() - start < 5000, `the call took ${performance.now() - start} ms`);
    return outcome;
  }

  const outages = {
    'refuses connections': async (t) => {
      const { url, close } = await relay(t);
      close();
      return { url };
    },
    hangs: async (t) => ({ url: (await relay(t, hang)).url }),
    'returns 503': async (t) => ({ url: (await relay(t, () => OUTAGE)).url }),
    'has no token': () => ({ token: hang }),
  };
  for (const [name, settings] of Object.entries(outages)) {
    for (const waitMs of [0, 60_000]) {
      it(`a call with waitMs ${waitMs} fails in time if the service ${name}`, async (t) => {
        const call = connect(await settings(t)).processOnce('t', 'a', never, { waitMs });
        const { advice, handlerRan } = await inFiveSeconds(call);
        assert.deepEqual([advice, handlerRan], ['hold', false]);
      });
    }
  }

  it('waitMs outlasts the five seconds while the service responds', async () => {
    const topic = await newTopic();
    await rest(`/v1/topics/${topic}/claims`, { key: 'a', lease_ms: 5500 });
    assert.equal((await client.processOnce(topic, 'a', () => 'paid', { waitMs: 60_000 })).value, 'paid');
  });

  it('a finished handler returns in time, and its completion continues', async (t) => {
    const topic = await newTopic();
    let isDown = false;
    const patient = connect({ url: (await relay(t, () => (isDown ? hang() : undefined))).url });
    const { value, recorded } = await inFiveSeconds(patient.processOnce(topic, 'a', () => (isDown = true)));
    isDown = false;
    assert.deepEqual([value, recorded], [true, false]);
    await reaches(topic, 'a', 'done');
  });

  it('a failed handler rejects in time, and its release continues', async (t) => {
    const topic = await newTopic({ on_failure: 'hold' });
    let isDown = false;
    const patient = connect({ url: (await relay(t, () => (isDown ? hang() : undefined))).url });
    const handler = () => ((isDown = true), raise(new NoEffect('busy')));
    assert.equal((await inFiveSeconds(patient.processOnce(topic, 'a', handler))).code, 'no-effect');
    isDown = false;
    await reaches(topic, 'a', 'released');
  });

  await Promise.all(subtests);
});

test('a claim without a response is withdrawn after the outage, so its key does not stay in doubt', async (t) => {
  const topic = await newTopic({ on_failure: 'hold', lease_ms: 1000 });
  let isDown = true;
  const { url, calls } = await relay(t, async ({ forward }) => {
    if (!isDown) return undefined;
    return calls.length === 1 ? forward().then(() => 'drop') : { ...OUTAGE, headers: { 'retry-after': '100' } };
  });
  const patient = connect({ url });
  await assert.rejects(patient.processOnce(topic, 'a', never), { advice: 'hold' });
  await reaches(topic, 'a', 'in_doubt');
  isDown = false;
  await until(async () => (await state(topic, 'a')) !== 'in_doubt');
  await patient.close();
  assert.equal((await claim(topic, 'a')).verdict, 'first');
});
