// Double clicks, Back, reloads and rejected forms repeat no action and lose no input. Called by test.js.
'use strict';
const assert = require('node:assert/strict');
const { setTimeout: sleep } = require('node:timers/promises');
const { open } = require('./browser.js');
const { eu, follow, goBack, look, navigate, post, putTopic, reload, runSteps, until, whileFrozen, withCallers } = require('./support.js');

const OPERATOR = { authorization: 'Bearer operate-token' };
const TOPIC = 'transfers';
const RETRY = 'should be retried';
/** The first is within the field's limit in characters, but not within the service's limit in bytes. */
const INVALID_REASONS = ['ж'.repeat(600), ' '];

/** The address of the instance on which the operator is signed in. */
let url;
const call = (route, body) => post(`${url}/v1/${route}`, body, OPERATOR);
const get = async (route) => (await fetch(`${url}/v1/${route}`, { headers: OPERATOR })).json();
const claim = (key, owner) => call(`topics/${TOPIC}/claims`, { key, owner, lease_ms: 3_600_000 });
const verdictOf = async (key) => (await claim(key)).verdict;

async function run(key, owner) {
  const { verdict, claim_token } = await claim(key, owner);
  assert.equal(verdict, 'first', key);
  return claim_token;
}

const hold = async (key, owner) => call('claims/release', { claim_token: await run(key, owner), note: 'gateway timeout' });
const complete = async (key) => call('claims/complete', { claim_token: await run(key), outcome: 'succeeded' });

async function resolveAsRetry(key) {
  const { fence } = (await call(`topics/${TOPIC}/records/lookup`, { key })).home.record;
  await call(`topics/${TOPIC}/records/resolve`, { key, fence, as: 'retry', reason: 'by a colleague' });
}

async function timesAudited(reason) {
  const { entries, incomplete } = await get(`audit?topic=${TOPIC}&limit=1000`);
  assert.deepEqual(incomplete, []);
  return entries.filter((entry) => entry.reason === reason).length;
}

/** Each action on one key, with the state that it needs and the result that the console reports. */
const ACTIONS = [
  { name: 'Resolve', prepare: hold, offered: ['Resolve…'], result: /^Resolved\. The work should be retried/ },
  { name: 'Force-release', prepare: run, offered: ['Resolve…', 'Force-release…'], result: /^Released attempt 1\. The key is now in doubt/, holds: true },
  { name: 'Forget', prepare: complete, offered: ['Forget…'], result: /^Forgotten/ },
];

const submitButton = (page) => page.locator('button.danger');
const resolveButton = (page) => page.locator('#resolve button');
const choose = (page, outcome) => page.locator('label.choice', { hasText: outcome }).click();
const showList = (page, owner) => page.goto(`${url}/console/claims?${new URLSearchParams({ topic: TOPIC, owner })}`);
const checkbox = (page, key) => page.getByRole('checkbox', { name: `Select ${key}`, exact: true });
const selectedKeys = (page) => page.locator('.claims tbody tr:has([name=claim]:checked) th button').allTextContents();
const reportedKeys = async (page) => (await page.locator('#resolved li').allInnerTexts()).sort();

async function signIn(page) {
  await page.goto(`${url}/console/key`);
  await page.getByLabel('Token').fill('operate-token');
  await follow(page, page.getByRole('button', { name: 'Sign in' }));
}

/** Puts a new key into the state that the action needs, and fills in the confirmation page. */
async function confirm(page, { name, prepare, offered }, key, reason) {
  await prepare(key);
  await page.goto(`${url}/console/key`);
  await page.getByLabel('Key', { exact: true }).fill(key);
  await page.getByLabel('Topic').fill(TOPIC);
  await follow(page, page.getByRole('button', { name: 'Look up' }));
  assert.deepEqual(await page.locator('.actions button').allTextContents(), offered);
  await follow(page, page.getByRole('button', { name: `${name}…` }));
  if (name === 'Resolve') await choose(page, RETRY);
  await page.locator('#reason').fill(reason);
}

/** Two consumers claim a key for as long as `action` runs. Returns how many of their claims were `first`. */
async function countFirsts(key, action) {
  let firsts = 0;
  let isRunning = true;
  const consume = async () => {
    for (let isLast = false; !isLast; await sleep(5)) {
      isLast = !isRunning;
      if ((await verdictOf(key)) === 'first') firsts += 1;
    }
  };
  const consumers = [consume(), consume()];
  try {
    await action();
  } finally {
    isRunning = false;
    await Promise.all(consumers);
  }
  return firsts;
}

/** Clicks twice while the home does not respond, so that both requests are in the service at once. */
async function doubleClickOnSlowHome(page, button) {
  const { x, y, width, height } = await button.boundingBox();
  await navigate(page, () => whileFrozen(eu, async () => {
    for (let click = 0; click < 2; click += 1) {
      await Promise.all([page.waitForRequest('**/console/key/do'), page.mouse.click(x + width / 2, y + height / 2)]);
      await sleep(250);
    }
  }));
}

const steps = {
  async 'a double click on a slow home acts once, while two consumers poll the key'({ page }) {
    for (const action of ACTIONS) {
      const [key, reason] = [`eu:clicked-${action.name}`, `double click on ${action.name}`];
      await confirm(page, action, key, reason);
      const firsts = await countFirsts(key, async () => {
        await doubleClickOnSlowHome(page, submitButton(page));
        assert.match(await page.locator('.notice').first().innerText(), action.result);
      });
      assert.equal(firsts, action.holds ? 0 : 1, action.name);
      assert.equal(await timesAudited(reason), 1, action.name);
    }
  },

  async 'a reload after an action shows its result, and leaves the next claim alone'({ page }) {
    for (const action of ACTIONS) {
      const [key, reason] = [`eu:reloaded-${action.name}`, `reload after ${action.name}`];
      await confirm(page, action, key, reason);
      await follow(page, submitButton(page));
      assert.match(await page.locator('.notice').first().innerText(), action.result);
      if (action.holds) await resolveAsRetry(key);
      const claim_token = await run(key);
      await reload(page);
      assert.match(await page.locator('.notice').first().innerText(), action.result);
      assert.equal((await call('claims/complete', { claim_token, outcome: 'succeeded' })).state, 'done', action.name);
      assert.equal(await timesAudited(reason), 1, action.name);
    }
  },

  async 'a reload after resolving a selection shows the same report, and leaves later attempts alone'({ page }) {
    const [keys, reason] = [['eu:batch-1', 'eu:batch-2', 'us:batch-3'], 'reload of a selection'];
    for (const key of keys) await hold(key, 'batch');
    await showList(page, 'batch');
    await page.locator('[data-select-all]').check();
    await choose(page, RETRY);
    await page.locator('#reason').fill(reason);
    await follow(page, resolveButton(page));
    assert.deepEqual(await reportedKeys(page), keys);
    await hold(keys[0], 'batch');
    await run(keys[1], 'batch');

    await reload(page);
    assert.match(await page.getByRole('status').innerText(), /^Resolved 3 keys\./);
    assert.deepEqual(await reportedKeys(page), keys);
    assert.equal(await page.getByRole('alert').count(), 0);
    assert.deepEqual(await selectedKeys(page), [], 'a later attempt is not selected');
    assert.deepEqual(await Promise.all(keys.map(verdictOf)), ['in_doubt', 'in_progress', 'first']);
    assert.equal(await timesAudited(reason), keys.length);
  },

  async 'Back to a list that has changed selects no other keys, and the report names the resolved ones'({ page }) {
    for (let n = 1; n <= 5; n += 1) await hold(`eu:back-${n}`, 'back');
    await showList(page, 'back');
    // The rows below the first move up once it is resolved.
    const [resolvedElsewhere, ...rest] = await page.locator('.claims tbody th button').allTextContents();
    const [chosen, others] = [rest.slice(0, 2), rest.slice(2)];
    for (const key of chosen) await checkbox(page, key).check();
    await follow(page, page.getByRole('button', { name: others[1] }));
    await call(`topics/${TOPIC}/records/resolve`, { key: resolvedElsewhere, as: 'succeeded', reason: 'by a colleague' });

    await goBack(page);
    assert.deepEqual(await page.locator('.claims tbody th button').allTextContents(), rest, 'the list is loaded again');
    const restored = await selectedKeys(page);
    assert.deepEqual(restored, restored.length ? chosen : []);
    for (const key of chosen) await checkbox(page, key).check();
    await choose(page, RETRY);
    await page.locator('#reason').fill('after Back');
    await follow(page, resolveButton(page));
    assert.deepEqual(await reportedKeys(page), chosen.toSorted());
    assert.deepEqual(await Promise.all(rest.map(verdictOf)), ['first', 'first', 'in_doubt', 'in_doubt']);
  },

  async 'a confirmation with an invalid reason returns with its input'({ page }) {
    for (const action of ACTIONS) {
      const [key, reason] = [`eu:rejected-${action.name}`, `corrected ${action.name}`];
      await confirm(page, action, key, '');
      const before = await verdictOf(key);
      for (const invalid of INVALID_REASONS) {
        await page.locator('#reason').fill(invalid);
        await follow(page, submitButton(page));
        assert.match(await page.getByRole('alert').innerText(), /^No action was taken: .*reason/);
        assert.equal(await page.locator('#reason').inputValue(), invalid);
      }
      if (action.name === 'Resolve') assert.equal(await page.locator('[name=as]:checked').inputValue(), 'retry');
      await look(page, 'rejected-confirmation');
      assert.equal(await verdictOf(key), before);
      await page.locator('#reason').fill(reason);
      await follow(page, submitButton(page));
      assert.match(await page.locator('.notice').first().innerText(), action.result);
    }
  },

  async 'a selection with an invalid reason returns with its keys, outcome and reason'({ page }) {
    const keys = ['eu:form-1', 'eu:form-2', 'eu:form-3'];
    const chosen = [keys[0], keys[2]];
    for (const key of keys) await hold(key, 'form');
    await showList(page, 'form');
    for (const key of chosen) await checkbox(page, key).check();
    await choose(page, 'The work succeeded');
    for (const invalid of INVALID_REASONS) {
      await page.locator('#reason').fill(invalid);
      await follow(page, resolveButton(page));
      assert.match(await page.getByRole('alert').innerText(), /reason/);
      assert.equal(await page.locator('#reason').inputValue(), invalid);
      assert.equal(await page.locator('[name=as]:checked').inputValue(), 'succeeded');
      assert.deepEqual((await selectedKeys(page)).sort(), chosen);
    }
    await look(page, 'rejected-selection');
    await page.locator('#reason').fill('the bank confirmed both');
    await follow(page, resolveButton(page));
    assert.deepEqual(await reportedKeys(page), chosen);
    assert.deepEqual(await Promise.all(keys.map(verdictOf)), ['duplicate', 'in_doubt', 'duplicate']);
  },

  async 'a form that is sent after signing out in another tab says that nothing was changed'({ browser, page }) {
    const [key, reason] = ['eu:signed-out', 'after signing out'];
    await confirm(page, ACTIONS[0], key, reason);
    const [list, other] = [await open(browser, { like: page }), await open(browser, { like: page })];
    await hold('eu:signed-out-listed', 'leaver');
    await showList(list, 'leaver');
    await checkbox(list, 'eu:signed-out-listed').check();
    await choose(list, RETRY);
    await list.locator('#reason').fill(reason);
    await other.goto(`${url}/console/key`);
    await follow(other, other.getByRole('button', { name: 'Sign out' }));

    for (const [tab, button] of [[page, submitButton(page)], [list, resolveButton(list)]]) {
      await follow(tab, button);
      assert.equal(await tab.locator('h1').innerText(), 'Sign in');
      assert.match(await tab.getByRole('alert').innerText(), /nothing was changed/);
    }
    assert.deepEqual(await Promise.all([key, 'eu:signed-out-listed'].map(verdictOf)), ['in_doubt', 'in_doubt']);
    assert.equal(await timesAudited(reason), 0);
  },
};

module.exports = async ({ browser, folder }) => {
  // The timeouts are long, so that they do not expire on a busy machine.
  const instance = await withCallers(folder, { DEDUP_REQUEST_DEADLINE_MS: '60000', DEDUP_TEST_TIMEOUT_MS: '10000' });
  url = instance.url;
  try {
    await putTopic(eu.url, TOPIC, { window_ms: 3_600_000, on_failure: 'hold' });
    await until(`the instance has ${TOPIC}`, async () => (await get(`topics/${TOPIC}`)).on_failure === 'hold');
    const page = await open(browser);
    await signIn(page);
    await runSteps(steps, { browser, page });
  } finally {
    await instance.stop();
  }
};
