// An operator works through 10,000 held keys after an outage. Called by test.js; each step builds on the previous ones.
'use strict';
const assert = require('node:assert/strict');
const { open } = require('./browser.js');
const { eu, follow, look, navigate, post, putTopic, runSteps, until, withCallers } = require('./support.js');

const OPERATOR = { authorization: 'Bearer operate-token' };
const PHONE = { width: 360, height: 740 };
const EVERY_IMPACT = ['minor', 'moderate', 'serious', 'critical'];

const MARKUP = '"\'><img src=x onerror=alert(1)><script>alert(2)</script>&amp;';
const TIMEOUT = 'Stripe: 504 Gateway Timeout after 30 s';
const ERRORS = [TIMEOUT, 'connect ECONNRESET 203.0.113.7:443', TIMEOUT, 'Adyen: 503 Service Unavailable'];
const GROUPS = ['default', 'billing', 'ledger'];

const UNUSUAL = [
  { key: `eu:${MARKUP}`, group: '<b>group</b>', owner: `legacy ${MARKUP}`, note: `<h1>502 Bad Gateway</h1>${MARKUP}` },
  { key: 'eu:quotes  and spaces', group: 'billing', owner: 'legacy-1', note: 'card "4242" isn\'t 100% valid_for C:\\pay & co' },
  { key: 'eu:\u202e1-egrahc', group: 'billing', owner: 'legacy-\u202e2', note: 'התשלום נדחה \u202edeniled' },
  { key: 'eu:long-note', group: 'ledger', owner: 'legacy-3', note: `Traceback:\n${'x'.repeat(4000)} root cause` },
  { key: 'eu:no-note', group: 'default', owner: 'legacy-4' },
];
const ordinary = (n) => ({
  key: `${n % 5 ? 'eu' : 'us'}:payment-${n}`,
  group: GROUPS[n % GROUPS.length],
  owner: n < 5 ? 'nightly-job' : `worker-${n % 7}`,
  note: ERRORS[n % ERRORS.length],
});
const ORDINARY = Array.from({ length: 10_000 - UNUSUAL.length }, (_, n) => ordinary(n));
const HELD = [...UNUSUAL, ...ORDINARY];

/** The address of the instance on which the operator is signed in. */
let url;
const call = (route, body) => post(`${url}/v1/${route}`, body, OPERATOR);

/** The console spells out the character that reverses text. */
const displayed = (text) => text.replaceAll('\u202e', '⟨U+202E⟩');
const keysOf = (claims) => claims.map((claim) => claim.key).sort();

async function createTopic(name) {
  await putTopic(eu.url, name, { window_ms: 3_600_000, on_failure: 'hold' });
  await until(`the instance has ${name}`, async () => (await fetch(`${url}/v1/topics/${name}`, { headers: OPERATOR })).ok);
}

/** Claims up to 1,000 keys, and returns their claim tokens. */
async function claimAll(claims, topic = 'charges') {
  const items = claims.map(({ key, group, owner }) => ({ key, group, owner }));
  const { counts, results } = await call(`topics/${topic}/claims/batch`, { lease_ms: 3_600_000, items });
  assert.deepEqual(counts, { first: claims.length });
  return results.map((result) => result.claim_token);
}

async function hold(claims, topic = 'charges') {
  const items = (await claimAll(claims, topic)).map((token, n) => ({ claim_token: token, note: claims[n].note }));
  const { results } = await call('claims/release/batch', { items });
  assert.deepEqual(results.filter((result) => result.state !== 'in_doubt'), []);
}

async function resolve({ key, group }, as) {
  const { fence } = (await call('topics/charges/records/lookup', { key, group })).home.record;
  const { counts } = await call('topics/charges/records/resolve/batch', { as, reason: 'by a colleague', items: [{ key, group, fence }] });
  assert.equal(counts.resolved, 1);
}

/** Returns the entries of every page of a REST list. */
async function listed(route, field, filters) {
  const entries = [];
  const query = new URLSearchParams({ topic: 'charges', limit: 1000, ...filters });
  for (;;) {
    const body = await (await fetch(`${url}/v1/${route}?${query}`, { headers: OPERATOR })).json();
    assert.deepEqual(body.incomplete, []);
    entries.push(...body[field]);
    if (!body.next_cursor) return entries;
    query.set('cursor', body.next_cursor);
  }
}

const showList = (page, filters) => page.goto(`${url}/console/claims?${new URLSearchParams({ topic: 'charges', ...filters })}`);
const resolveButton = (page) => page.locator('#resolve button');
const hasFocus = (locator) => locator.evaluate((element) => element === document.activeElement);

const rowsOf = (page) => page.locator('.claims tbody tr').evaluateAll((rows) => rows.map((row) => {
  const [key, origin, state, error] = ['th button', 'th small', '.mark', '.error'].map((part) => row.querySelector(part).textContent);
  return { key, origin, state, error };
}));

function expectedRow({ key, group, owner, note = 'No error reported' }) {
  const error = note.length > 200 ? `${note.slice(0, 200)}…` : note;
  return { key: displayed(key), origin: displayed(`charges · ${group} · ${owner}`), state: 'in doubt', error: displayed(error) };
}

const EXPECTED_ROWS = new Map(HELD.map(expectedRow).map((row) => [row.key, row]));

/** From 10,000 open claims on, their counts are lower bounds, and `mark` is the plus sign that says so. */
async function assertCounts(page, inDoubt, inProgress, released, mark = '') {
  const counts = [[inDoubt, 'in doubt'], [0, 'exhausted'], [0, 'lease expired'], [inProgress, 'in progress']];
  const expected = [...counts.map(([count, state]) => `${count}${mark} ${state}`), `${released} released`];
  assert.deepEqual(await page.locator('.states a').allTextContents(), expected);
}

/** Checks a page at desktop and phone width, and that no user's text became an element. */
async function inspect(page, name) {
  assert.equal(await page.locator('main :is(img, script, bdi *, td h1)').count(), 0, name);
  for (const [size, colorScheme] of [[PHONE, 'dark'], [page.viewportSize(), 'light']]) {
    await page.setViewportSize(size);
    await page.emulateMedia({ colorScheme });
    await look(page, `held-${name}`, EVERY_IMPACT);
  }
}

async function search(page, key) {
  await page.goto(`${url}/console/key`);
  await page.getByLabel('Key', { exact: true }).fill(key);
  await navigate(page, () => page.keyboard.press('Enter'));
}

async function fillOutcome(page, outcome, reason) {
  await page.locator('label.choice', { hasText: outcome }).click();
  await page.locator('#reason').fill(reason);
}

const steps = {
  async 'the list counts 10,000 held keys and pages through them with their errors'({ page }) {
    await createTopic('charges');
    for (let start = 0; start < HELD.length; start += 1000) await hold(HELD.slice(start, start + 1000));
    await claimAll([{ key: 'eu:running', owner: 'legacy-5' }]);

    await showList(page);
    assert.equal(await page.locator('h1').innerText(), 'Open claims');
    assert.deepEqual(await page.locator('.claims thead th:not(.pick)').allTextContents(), ['Key', 'State', 'Error']);
    await assertCounts(page, '10,000', 1, 0, '+');
    await follow(page, page.locator('.states a', { hasText: 'in doubt' }));
    const first = await rowsOf(page);
    await follow(page, page.locator('.pages a', { hasText: 'Next page' }));
    const both = [...first, ...(await rowsOf(page))];
    assert.equal(new Set(keysOf(both)).size, 200);
    assert.deepEqual(both, both.map((row) => EXPECTED_ROWS.get(row.key)));
    await follow(page, page.locator('.pages a', { hasText: 'First page' }));
    assert.deepEqual(keysOf(await rowsOf(page)), keysOf(first));
  },

  async 'the error filter matches literal text in the whole note, and errors stay text'({ page }) {
    const [markup, quotes, bidi, long] = UNUSUAL;
    const cases = [[MARKUP, [markup]], ['%', [quotes]], ['C:\\PAY & CO', [quotes]], ['נדחה', [bidi]], ['root cause', [long]], ['no such error', []]];
    await showList(page);
    for (const [text, claims] of cases) {
      await page.locator('#note').fill(text);
      await navigate(page, () => page.keyboard.press('Enter'));
      assert.deepEqual(await rowsOf(page), claims.map(expectedRow), text);
      assert.equal(await page.locator('#note').inputValue(), text);
    }
    await page.getByText('No claims found').waitFor();

    await showList(page, { owner: 'legacy' });
    const held = (await rowsOf(page)).filter((row) => row.key !== 'eu:running');
    assert.deepEqual(new Set(held), new Set(UNUSUAL.map(expectedRow)));
    assert.equal(await page.locator('[name=claim]').count(), UNUSUAL.length, 'a running claim cannot be selected');
    assert.deepEqual(await page.locator('button.main:visible').allTextContents(), ['Resolve selected keys']);
    await page.locator('[name=claim]').first().check();
    await inspect(page, 'list');
  },

  async 'a page of 1,000 keys is resolved with one reason'({ page }) {
    await showList(page, { state: 'in_doubt', owner: 'worker' });
    await page.locator('#note').fill('gateway timeout');
    await page.locator('#limit').selectOption('1,000');
    await follow(page, page.locator('.filters button'));
    const selected = await rowsOf(page);
    assert.deepEqual(selected.map((row) => row.error), Array(1000).fill(TIMEOUT));
    assert.match(await page.locator('.pages a').getAttribute('href'), /note=gateway.*limit=1000/, 'the next page keeps the filters');
    await page.locator('[data-select-all]').check();
    assert.equal(await resolveButton(page).innerText(), 'Resolve 1,000 keys');
    const reason = 'Stripe confirmed these charges';
    await fillOutcome(page, 'The work succeeded', reason);
    await follow(page, resolveButton(page));

    assert.match(await page.locator('[role=status]').innerText(), /^Resolved 1,000 keys\. The work succeeded/);
    await assertCounts(page, '9,000', 1, 0);
    assert.equal(await page.locator('#reason').inputValue(), reason, 'the next page needs no typing');
    const resolved = new Set(keysOf(selected));
    const next = await rowsOf(page);
    assert.equal(next.filter((row) => row.error === TIMEOUT && !resolved.has(row.key)).length, 1000);

    assert.deepEqual(keysOf(await listed('claims', 'claims', { state: 'in_doubt' })), keysOf(HELD.filter(({ key }) => !resolved.has(key))));
    const items = HELD.filter(({ key }) => resolved.has(key)).map(({ key, group }) => ({ key, group }));
    assert.deepEqual((await call('topics/charges/claims/batch', { items })).counts, { duplicate: 1000 });
    const audited = (await listed('audit', 'entries')).filter((entry) => entry.action === 'resolve-succeeded' && entry.reason === reason);
    assert.equal(new Set(audited.map((entry) => entry.record)).size, 1000);
  },

  async 'selected keys that changed meanwhile are reported and left alone'({ page }) {
    const [done, running, heldAgain] = ORDINARY;
    await showList(page, { owner: 'nightly-job' });
    await page.locator('[data-select-all]').check();
    await resolve(done, 'succeeded');
    for (const claim of [running, heldAgain]) await resolve(claim, 'retry');
    await claimAll([running]);
    await hold([{ ...heldAgain, note: 'failed again' }]);
    // With the colleague's outcome, a key would count as already resolved.
    await fillOutcome(page, 'failed permanently', 'the cards were declined');
    await follow(page, resolveButton(page));

    assert.match(await page.getByRole('status').innerText(), /^Resolved 2 keys\./);
    assert.equal(await page.getByRole('alert').getByRole('heading').innerText(), 'Not resolved: 3');
    const why = (claim) => page.getByRole('alert').locator('tr', { hasText: claim.key }).locator('td').innerText();
    assert.match(await why(done), /Only held keys .* now “done”/);
    assert.match(await why(running), /Only held keys .* now “in progress”/);
    assert.match(await why(heldAgain), /has changed .* may have run again/);
    await assertCounts(page, '8,996', 2, 0);
    await inspect(page, 'report');
    const { results } = await call('topics/charges/claims/batch', { items: ORDINARY.slice(0, 5).map(({ key, group }) => ({ key, group })) });
    assert.deepEqual(results.map((result) => result.verdict), ['duplicate', 'in_progress', 'in_doubt', 'duplicate', 'duplicate']);
  },

  async 'a key is found without its group, and its page shows who resolved it, when and why'({ page }) {
    const [markup, , , long] = UNUSUAL;
    await search(page, long.key);
    assert((await page.locator('article').textContent()).includes(long.note), 'the page has the whole note');
    await inspect(page, 'key');

    await search(page, markup.key);
    const story = await page.locator('article').textContent();
    for (const text of [`charges · group ${markup.group}`, `${markup.owner} claimed it`, `Error: “${markup.note}”`]) assert(story.includes(text), story);
    assert.deepEqual(await page.locator('.actions .main').allTextContents(), ['Resolve…']);
    await follow(page, page.locator('.actions button').first());
    await fillOutcome(page, 'failed permanently', `refunded ${MARKUP}`);
    const before = Date.now();
    await navigate(page, () => page.keyboard.press('Enter'));

    const [, action, time] = /^(.*)\n(.*) UTC\ncharges · <b>group<\/b>$/.exec(await page.locator('#history tbody th').innerText());
    assert.equal(action, 'operate resolved it as failed');
    const at = Date.parse(`${time}Z`);
    assert(before - 1000 <= at && at <= Date.now(), time);
    assert.deepEqual(await page.locator('#history dd').allTextContents(), [`refunded ${MARKUP}`, markup.owner, markup.note]);
    await inspect(page, 'history');
  },

  async 'a key that two topics have is listed with both'({ page }) {
    const claim = UNUSUAL[1];
    await createTopic('payouts');
    await hold([{ ...claim, group: 'treasury', note: 'bank is closed' }], 'payouts');
    await search(page, claim.key);
    assert.deepEqual((await page.locator('#matches td.wraps').allInnerTexts()).sort(), ['charges\nbilling', 'payouts\ntreasury']);
    await inspect(page, 'search');
    await follow(page, page.locator('#matches tr', { hasText: 'payouts' }).getByRole('button'));
    assert.match(await page.locator('article').innerText(), /payouts · group treasury.*In doubt.*bank is closed/s);
  },

  async 'the audit page shows a topic change with its old and new values'({ page }) {
    await putTopic(eu.url, 'payouts', { window_ms: 7_200_000, on_failure: 'hold', max_attempts: 5 });
    await page.goto(`${url}/console/audit`);
    const change = await page.locator('.audit tr', { hasText: 'payouts' }).first().innerText();
    assert.match(change, /max_attempts: 0 → 5\nwindow_ms: 3600000 → 7200000/);
    assert.equal(await page.locator('.audit tr', { hasText: `refunded ${MARKUP}` }).count(), 1);
    await inspect(page, 'audit');
  },

  async 'keys are selected and resolved with the keyboard alone'({ page }) {
    const press = async (...keys) => { for (const key of keys) await page.keyboard.press(key); };
    const tabTo = async (locator, key = 'Tab') => {
      for (let presses = 0; !(await hasFocus(locator)); presses += 1) {
        assert(presses < 20, `${key} does not reach ${locator}`);
        await press(key);
      }
    };
    await showList(page, { note: 'root cause' });
    assert(await resolveButton(page).isDisabled());
    await press('Tab', 'Enter');
    await tabTo(page.getByRole('checkbox', { name: 'Select eu:long-note' }));
    await press('Space');
    assert.equal(await resolveButton(page).innerText(), 'Resolve 1 key');
    await press('Enter');
    assert(await hasFocus(page.getByRole('radio').first()), 'Enter leads to the missing outcome');
    await press('ArrowDown', 'Tab');
    await page.keyboard.type('card expired');
    await navigate(page, () => press('Enter'));
    assert.match(await page.getByRole('status').innerText(), /^Resolved 1 key\. The work failed permanently/);
  },

  async 'a range far down the list is resolved once, even with a double click'({ page }) {
    await showList(page, { note: 'Adyen', owner: 'worker' });
    const boxes = page.locator('[name=claim]');
    await boxes.nth(60).click();
    await boxes.nth(64).click({ modifiers: ['Shift'] });
    assert.equal(await resolveButton(page).innerText(), 'Resolve 5 keys');
    await page.locator('.pages button', { hasText: 'Resolve 5 keys…' }).click();
    assert(await hasFocus(page.locator('[name=as]').first()));
    await until('the shortcut is hidden', () => page.locator('.pages button').isHidden());
    await fillOutcome(page, 'should be retried', 'Adyen received nothing');
    const submissions = await navigate(page, () => resolveButton(page).evaluate((button) => {
      let count = 0;
      button.form.addEventListener('submit', () => { count += 1; });
      button.click();
      button.click();
      return count;
    }));
    assert.equal(submissions, 1);
    assert.match(await page.getByRole('status').innerText(), /^Resolved 5 keys\./);
  },

  async 'the search form and a list without held keys are accessible'({ page }) {
    await page.goto(`${url}/console/key`);
    await look(page, 'held-search-form', EVERY_IMPACT);
    await showList(page, { state: 'in_progress' });
    assert.equal(await page.locator('#resolve').count(), 0);
    await look(page, 'held-none', EVERY_IMPACT);
  },
};

module.exports = async ({ browser, folder }) => {
  // The deadline is long, so that it does not expire on a busy machine.
  const instance = await withCallers(folder, { DEDUP_REQUEST_DEADLINE_MS: '60000' });
  url = instance.url;
  try {
    const page = await open(browser);
    await page.goto(`${url}/console/key`);
    await page.getByLabel('Token').fill('operate-token');
    await follow(page, page.getByRole('button', { name: 'Sign in' }));
    await runSteps(steps, { browser, page });
  } finally {
    await instance.stop();
  }
};
