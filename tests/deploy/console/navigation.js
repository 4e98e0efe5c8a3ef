// Links, sign-in, reloads and Back lead to the right page, repeat no action and put no key into a request's URL. Called by test.js.
'use strict';
const assert = require('node:assert/strict');
const { open } = require('./browser.js');
const {
  eu, follow, goBack, look, navigate, post, putMachine, putTopic, recordActions, reload, runSteps, until, visit, withCallers,
} = require('./support.js');

const OPERATOR = { authorization: 'Bearer operate-token' };
const TOPIC = 'shipments';
/** Every key and entity of these steps has this word in its name. */
const PRIVATE = 'private';
const [KEY, OTHER_KEY, SHARED_KEY] = ['eu:private-1', 'eu:private 2+&=#%ж', 'eu:private-shared'];
const [ENTITY, OTHER_ENTITY] = ['private-a', 'private-b'];
const MACHINE = { initial: 'packed', final: ['delivered'], transitions: { packed: { ship: 'shipped' }, shipped: { deliver: 'delivered' } }, window_ms: 3_600_000 };
/** The browser never connects to this site, because the test provides its page. */
const OTHER_SITE = 'http://wiki.example/';

/** The address of the instance that requires a sign-in. */
let url;
const call = (route, body) => post(`${url}/v1/${route}`, body, OPERATOR);
const keyAddress = (key) => `/console/key#${new URLSearchParams({ topic: TOPIC, key })}`;
const entityAddress = (entity) => `/console/machines#machine=parcel&entity=${entity}`;
const heading = (page) => page.locator('h1').innerText();
const link = (name) => (page) => page.getByRole('link', { name, exact: true });
const button = (name) => (page) => page.getByRole('button', { name, exact: true });

const lookUp = (label, text) => async (page) => {
  await page.getByLabel(label, { exact: true }).fill(text);
  return button('Look up')(page);
};

const lookUpParcel = (entity) => async (page) => {
  await page.getByLabel('State machine').selectOption('parcel');
  return lookUp('Entity', entity)(page);
};

/** Each page, with the texts or field values that show its filters, its main `control`, and the heading of the `next` page. */
const PAGES = [
  {
    address: `/console?topic=${TOPIC}&region=eu&period=1h&name=def`,
    title: `Overview of ${TOPIC} in eu`,
    texts: { '.periods [aria-current]': '1 hour' },
    fields: { '[type=search]': 'def' },
    control: link('Its claims'),
    next: 'Open claims',
  },
  { address: '/console/key', title: 'Find a key', control: lookUp('Key', KEY), next: KEY },
  { address: keyAddress(KEY), title: KEY, texts: { '.standing': 'In doubt' }, control: button('Resolve…'), next: `Resolve ${KEY}?` },
  {
    address: `/console/claims?topic=${TOPIC}&state=in_doubt&note=no%20label`,
    title: 'Open claims',
    fields: { '#topic': TOPIC, '#state': 'in_doubt', '#note': 'no label' },
    control: button(KEY),
    next: KEY,
  },
  {
    address: `/console/conflicts?topic=${TOPIC}&open=true`,
    title: 'Conflicts',
    fields: { '#topic': TOPIC, '#open': 'true' },
    control: link('Storage'),
    next: 'Storage',
  },
  { address: '/console/topics', title: 'Topics', control: link(TOPIC), next: TOPIC },
  { address: `/console/topics?topic=${TOPIC}`, title: TOPIC, control: link('Counts and rates of all regions'), next: `Overview of ${TOPIC}` },
  { address: '/console/machines', title: 'State machines', control: lookUpParcel(ENTITY), next: ENTITY },
  { address: entityAddress(ENTITY), title: ENTITY, texts: { '.standing': 'shipped' }, control: lookUpParcel(OTHER_ENTITY), next: OTHER_ENTITY },
  { address: '/console/storage', title: 'Storage', control: link('Runbook'), next: 'Runbook' },
  { address: `/console/audit?topic=${TOPIC}`, title: 'Audit', fields: { '#topic': TOPIC }, control: link('find the key'), next: 'Find a key' },
  { address: '/console/runbook#dedupindoubt', title: 'Runbook', texts: { ':target': 'DedupInDoubt' }, control: link('Topics'), next: 'Topics' },
];
const [OVERVIEW, , KEY_PAGE, CLAIMS] = PAGES;

const waitForHeading = (page, name) => page.getByRole('heading', { level: 1, name, exact: true }).waitFor();

async function assertShows(page, { address, title, texts = {}, fields = {} }) {
  await waitForHeading(page, title);
  await page.waitForLoadState();
  assert.equal(await page.evaluate(() => location.href), url + address);
  for (const [selector, text] of Object.entries(texts)) assert.equal(await page.locator(selector).innerText(), text, address);
  for (const [selector, value] of Object.entries(fields)) assert.equal(await page.locator(selector).inputValue(), value, address);
}

async function signIn(page, token = 'operate-token') {
  await page.getByLabel('Token').fill(token);
  await navigate(page, () => page.keyboard.press('Enter'));
}

async function followFromOtherSite(page, { address }) {
  const body = `<a href="${url}${address.replaceAll('&', '&amp;')}">link</a>`;
  await page.route(OTHER_SITE, (route) => route.fulfill({ contentType: 'text/html', body }), { times: 1 });
  await page.goto(OTHER_SITE);
  await page.getByRole('link').click();
}

async function hold(key, { topic = TOPIC, owner } = {}) {
  const { claim_token } = await call(`topics/${topic}/claims`, { key, owner });
  assert.equal((await call('claims/release', { claim_token, note: 'no label' })).state, 'in_doubt');
}

async function createData() {
  for (const topic of [TOPIC, 'returns']) {
    await putTopic(eu.url, topic, { window_ms: 3_600_000, on_failure: 'hold' });
    await until(`the instance has ${topic}`, async () => (await fetch(`${url}/v1/topics/${topic}`, { headers: OPERATOR })).ok);
    await hold(SHARED_KEY, { topic });
  }
  await hold(KEY);
  await call(`topics/${TOPIC}/checks`, { key: OTHER_KEY });
  await putMachine(eu.url, 'parcel', { ...MACHINE, pinned_region: 'eu' });
  await putMachine(eu.url, 'voyage', MACHINE);
  const send = (entity, event) => call('machines/parcel/events', { entity, event, event_id: event });
  await until('the instance has the machine', async () => (await send(ENTITY, 'ship')).verdict === 'applied');
  for (const event of ['ship', 'deliver']) await send(OTHER_ENTITY, event);
}

const steps = {
  // One loop has all these cases, because each page load adds to the suite's time.
  async 'every page keeps its filters through a sign-in, a link on another site, a reload, a double click and Back'({ page }) {
    const actions = recordActions(page);
    for (const wanted of PAGES) {
      await page.context().clearCookies();
      await page.goto(url + wanted.address);
      if (wanted === KEY_PAGE) await signIn(page, 'mistyped');
      await signIn(page);
      await assertShows(page, wanted);
      await followFromOtherSite(page, wanted);
      await assertShows(page, wanted);
      await reload(page);
      await assertShows(page, wanted);
      const control = await wanted.control(page);
      await navigate(page, () => control.dblclick());
      await waitForHeading(page, wanted.next);
      await goBack(page);
      await assertShows(page, wanted);
      // The next address may differ only in its fragment, which would not load a page.
      await page.goto('about:blank');
    }
    assert.deepEqual(actions, []);
  },

  async 'a link on another site keeps its filters or its key through a sign-in'({ page }) {
    for (const wanted of [KEY_PAGE, CLAIMS]) {
      await page.context().clearCookies();
      await followFromOtherSite(page, wanted);
      // The first sign-in page reloads itself, in case the browser has withheld a session.
      await page.locator('form:not([data-reload]) #token').waitFor();
      await page.waitForLoadState();
      await signIn(page);
      await assertShows(page, wanted);
    }
  },

  async 'a session that expires on the overview leads to the sign-in, and back'({ page }) {
    await visit(page, url + OVERVIEW.address);
    const [cookie] = await page.context().cookies();
    await navigate(page, () => page.context().addCookies([{ ...cookie, expires: Date.now() / 1000 + 1 }]));
    assert.equal(await heading(page), 'Sign in');
    await signIn(page);
    await assertShows(page, OVERVIEW);
  },

  async 'a session that ends during a lookup leads to the sign-in, and then to the key'({ page }) {
    const [{ name, value }] = await page.context().cookies();
    const body = new URLSearchParams({ proof: await page.locator('.who [name=proof]').inputValue() });
    // The search page loads with the session, and its lookup arrives after the sign-out.
    await page.route('**/console/key', async (route) => {
      if (route.request().method() === 'POST') {
        await fetch(`${url}/console/sign-out`, { method: 'POST', headers: { cookie: `${name}=${value}` }, body, redirect: 'manual' });
      }
      await route.fallback();
    }, { times: 2 });
    await page.goto(url + KEY_PAGE.address, { waitUntil: 'commit' });
    await waitForHeading(page, 'Sign in');
    await page.waitForLoadState();
    assert.equal(await page.getByRole('alert').innerText(), 'Your session has ended.');
    await signIn(page);
    await assertShows(page, KEY_PAGE);
  },

  async 'Back leads from a key to the list of matches'({ page }) {
    await visit(page, `${url}/console/key`);
    await follow(page, await lookUp('Key', SHARED_KEY)(page));
    for (const topic of ['returns', TOPIC]) {
      await follow(page, page.locator('#matches tr', { hasText: topic }).getByRole('button'));
      assert.equal(await page.locator('article .of').innerText(), topic);
      await goBack(page);
      assert.deepEqual((await page.locator('#matches td.wraps').allInnerTexts()).sort(), ['returns\ndefault', `${TOPIC}\ndefault`]);
    }
  },

  async 'a link that is pasted into a key\'s tab shows the new key, and Back leads to the old one and to an entity'({ page }) {
    const shown = async () => [await heading(page), await page.locator('.standing').innerText(), ...(await page.locator('.actions button').allInnerTexts())];
    await visit(page, url + entityAddress(ENTITY));
    await visit(page, url + keyAddress(KEY));
    await visit(page, url + keyAddress(OTHER_KEY));
    assert.deepEqual(await shown(), [OTHER_KEY, 'Done', 'Forget…']);
    assert.equal(await page.locator('.actions [name=key]').inputValue(), OTHER_KEY);
    await follow(page, button('Forget…')(page));
    await follow(page, button('Cancel')(page));
    assert.deepEqual(await shown(), [OTHER_KEY, 'Done', 'Forget…']);
    while ((await heading(page)) === OTHER_KEY) await goBack(page);
    assert.deepEqual(await shown(), [KEY, 'In doubt', 'Resolve…']);
    await goBack(page);
    assert.deepEqual(await shown(), [ENTITY, 'shipped']);
    await look(page, 'entity');
  },

  async 'Back leads to the outcome of an action, which is not sent again'({ page }) {
    const [actions, keys] = [recordActions(page), ['eu:private-bulk-1', 'eu:private-bulk-2', 'eu:private-bulk-3']];
    const resolve = async (submit) => {
      await page.getByLabel('The work succeeded').check();
      await page.getByLabel('Reason').fill('the carrier has them');
      await follow(page, submit);
    };
    for (const key of keys) await hold(key, { owner: 'bulk' });
    await visit(page, `${url}/console/claims?topic=${TOPIC}&owner=bulk`);
    for (const key of keys.slice(0, 2)) await page.getByLabel(`Select ${key}`).check();
    await resolve(page.locator('#resolve button'));
    await follow(page, button(keys[2])(page));
    assert.equal(await page.locator('[data-outcome]').count(), 0, 'an outcome stays with its own page');
    await follow(page, button('Resolve…')(page));
    await resolve(page.locator('button.danger'));

    await visit(page, url + keyAddress(KEY));
    assert.equal(await page.locator('[data-outcome]').count(), 0, 'another key has no outcome');
    await goBack(page);
    assert.equal(await heading(page), keys[2]);
    assert.match(await page.getByRole('status').innerText(), /^Resolved\. The work succeeded/);
    while ((await heading(page)) === keys[2]) await goBack(page);
    assert.match(await page.getByRole('status').innerText(), /^Resolved 2 keys\./);
    assert.deepEqual((await page.locator('#resolved li').allInnerTexts()).sort(), keys.slice(0, 2));
    await page.getByText('No claims found').waitFor();
    await look(page, 'outcome-after-back');
    assert.deepEqual(actions, ['/console/claims', '/console/key/do']);
  },

  async 'the example of an entity follows the selected state machine'({ page }) {
    const example = () => page.getByLabel('Entity').getAttribute('placeholder');
    // The list begins with the demo's machine, which is not pinned.
    for (const [address, initial] of [['/console/machines', 'eu:order-1'], [entityAddress(ENTITY), 'order-1']]) {
      await visit(page, url + address);
      assert.equal(await example(), initial);
      for (const [machine, expected] of [['parcel', 'order-1'], ['voyage', 'eu:order-1']]) {
        await page.getByLabel('State machine').selectOption(machine);
        assert.equal(await example(), expected, machine);
      }
    }
    await follow(page, await lookUp('Entity', 'eu:private-c')(page));
    assert.equal(await example(), 'eu:order-1');
  },

  'no key or entity was in the URL or the referrer of a request'({ requested }) {
    assert(requested.includes(`${url}/console/key/do`));
    assert.deepEqual(requested.filter((address) => address.includes(PRIVATE)), []);
  },
};

module.exports = async ({ browser, folder }) => {
  // The deadline is long, so that it does not expire on a busy machine.
  const instance = await withCallers(folder, { DEDUP_REQUEST_DEADLINE_MS: '60000' });
  url = instance.url;
  try {
    await createData();
    const [page, requested] = [await open(browser), []];
    page.context().on('request', (request) => requested.push(request.url().split('#')[0], request.headers().referer ?? ''));
    await runSteps(steps, { browser, page, requested });
  } finally {
    await instance.stop();
  }
};
