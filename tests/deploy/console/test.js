// What people do with the console, step by step. Called by tests/deploy/console/run.sh.
'use strict';
const assert = require('node:assert/strict');
const { spawnSync } = require('node:child_process');
const fs = require('node:fs');
const path = require('node:path');
const repeatActions = require('./actions.js');
const { launch, open } = require('./browser.js');
const clearHeldKeys = require('./held.js');
const showLongNames = require('./long-names.js');
const moveBetweenPages = require('./navigation.js');
const watchOverview = require('./overview.js');
const {
  dedup, eu, follow, goBack, look, navigate, passwords, post, putTopic, recordActions, reload, runSteps, tools, until, us, whileFrozen, withCallers,
} = require('./support.js');

const claim = (url, key, more = {}) => post(`${url}/v1/topics/payments/claims`, { key, ...more });
const alertLink = (page, summary) => page.locator('#alerts > ul > li', { hasText: summary }).getByRole('link', { name: 'Details' });

/** Runs in the page. Returns the share of the chart's width that a coloured line covers; axes and grid are grey. */
function drawnShareOfChart() {
  // A column is wider than the gaps of a dashed line, which stands alone if only its region reported in the first minute.
  const COLUMN_PX = 6;
  const canvas = document.querySelector('#hour canvas');
  const { data, width } = canvas.getContext('2d').getImageData(0, 0, canvas.width, canvas.height);
  const columns = new Set();
  for (let at = 0; at < data.length; at += 4) {
    const rgb = data.subarray(at, at + 3);
    if (data[at + 3] > 128 && Math.max(...rgb) - Math.min(...rgb) > 60) columns.add(Math.floor(((at / 4) % width) / COLUMN_PX));
  }
  return columns.size / Math.ceil(width / COLUMN_PX);
}

async function showResult(page, text) {
  await page.getByRole('button', { name: 'Show result' }).click();
  await page.locator('#result').getByText(text).waitFor();
}

async function find(page, url, key, topic = 'payments') {
  await page.goto(`${url}/console/key`);
  await page.getByLabel('Key', { exact: true }).fill(key);
  await page.getByLabel('Topic').fill(topic);
  await follow(page, page.getByRole('button', { name: 'Look up' }));
  return page.locator('.told').innerText();
}

const steps = {
  async 'the overview moves while traffic flows, and rests while nobody sees it'({ page }) {
    await page.goto(`${eu.url}/console`);
    const rate = page.locator('.figures div', { hasText: 'Verdicts per second' }).locator('dd b');
    const seen = new Set();
    await until('three different rates', async () => seen.add(await rate.innerText()).size >= 3);
    await page.locator('#hour canvas').waitFor();
    await until('the lines of a fresh deployment span the chart', async () => (await page.evaluate(drawnShareOfChart)) > 0.8);
    // The page counts its own requests, because the driver learns of them only after a delay.
    const [whileHidden, onceVisible] = await page.evaluate(async () => {
      const hide = (hidden) => {
        Object.defineProperty(document, 'hidden', { value: hidden, configurable: true });
        document.dispatchEvent(new Event('visibilitychange'));
      };
      const original = fetch;
      let requests = 0;
      window.fetch = (...args) => { requests += 1; return original(...args); };
      hide(true);
      await new Promise((done) => setTimeout(done, 2800));
      const before = requests;
      hide(false);
      return [before, requests];
    });
    assert.equal(whileHidden, 0, 'a hidden page asks for nothing');
    assert(onceVisible > 0, 'a page that becomes visible refreshes at once');
    await look(page, 'overview');
  },

  async 'a duplicate is found and explained in each tier'({ page, folder }) {
    const [one, two] = eu.instances;
    const { claim_token } = await claim(one.url, 'eu:charge-1', { owner: 'charge-7f9c' });
    await post(`${one.url}/v1/claims/complete`, { claim_token, outcome: 'succeeded', result: { status: 201, media_type: 'application/json', body: '{"charge":"ch_1"}' } });
    assert.match(await find(page, one.url, 'eu:charge-1'), /duplicate from memory on eu-1/);
    await look(page, 'key');
    assert.doesNotMatch(await page.content(), /ch_1/);
    await showResult(page, 'ch_1');
    await until('Redis has it', async () => /duplicate from Redis in eu/.test(await find(page, two.url, 'eu:charge-1')));
    assert.match(await find(page, us.url, 'eu:charge-1'), /duplicate from Postgres in home eu/);
    const keys = path.join(tools, 'keys');
    fs.writeFileSync(keys, 'eu:long-ago\n');
    const args = ['import', '--config', path.join(folder, 'eu', 'eu-janitor.toml'), '--topic', 'payments', keys];
    const imported = spawnSync(dedup, args, { env: passwords(), encoding: 'utf8' });
    assert.equal(imported.status, 0, imported.stderr);
    await until('the archive has it', async () => /duplicate from the archive in home eu/.test(await find(page, one.url, 'eu:long-ago')));
  },

  async 'a link leads to a key, which stands in no request\'s address'({ browser }) {
    const page = await open(browser, { width: 360, height: 740, dark: true });
    const asked = [];
    page.on('request', (request) => asked.push(request.url()));
    await page.goto(`${eu.url}/console/key#topic=payments&key=eu%3Acharge-1`);
    await page.getByRole('heading', { name: 'eu:charge-1' }).waitFor();
    assert.deepEqual(asked.filter((url) => /charge-1/.test(url.split('#')[0])), []);
    await look(page, 'key');
  },

  async 'a stuck claim is released, and the next one is first'({ page }) {
    await claim(eu.url, 'eu:stuck', { owner: 'worker-7', lease_ms: 3_600_000 });
    assert.match(await find(page, eu.url, 'eu:stuck'), /in_progress/);
    await page.getByRole('button', { name: 'Force-release' }).click();
    await page.getByLabel('Reason').fill('worker-7 is gone');
    await look(page, 'confirm');
    await page.keyboard.press('Enter');
    await page.getByRole('status').getByText('Released').waitFor();
    assert.equal((await claim(eu.url, 'eu:stuck')).verdict, 'first');
  },

  async 'the console of eu shows a spike and a claim in doubt in us, also on a phone'({ browser }) {
    const topic = `${us.url}/v1/topics/refunds`;
    await putTopic(us.url, 'refunds', { window_ms: 3_600_000, on_failure: 'hold' });
    await post(`${topic}/claims`, { key: `us:refund-${'7'.repeat(60)}`, owner: `worker_${'f'.repeat(60)}`, lease_ms: 1000 });
    await post(`${topic}/checks/batch`, { items: Array.from({ length: 99 }, (_, n) => ({ key: `us:${n % 14}` })) });
    const page = await open(browser, { width: 320, height: 740 });
    await page.goto(`${eu.url}/console?topic=refunds`);
    await page.locator('#regions tr', { hasText: /^us.*85\.0%/ }).waitFor();
    const [day] = await Promise.all([page.waitForResponse(/period=24h/), page.getByRole('button', { name: '24 hours' }).click()]);
    assert.deepEqual((await day.json()).regions.filter((region) => region.counts.length).map((region) => region.name), ['us']);
    await look(page, 'topic');
    await follow(page, alertLink(page, '1 claim in doubt in home us'));
    const [badge, card] = [await page.locator('.claims .mark').first().boundingBox(), await page.locator('section:has(.claims)').boundingBox()];
    assert(badge.height < 30 && badge.x + badge.width < card.x + card.width, `the badge wraps or overflows: ${JSON.stringify(badge)}`);
    await look(page, 'in-doubt');
    await page.getByRole('button', { name: 'us:refund-' }).click();
    assert.equal(await page.locator('.standing').innerText(), 'In doubt');
  },

  async 'lists, by the navigation, on wide and narrow screens, light and dark'({ browser, page }) {
    const narrow = { width: 360, height: 740 };
    const others = [await open(browser, narrow), await open(browser, { dark: true }), await open(browser, { ...narrow, dark: true })];
    for (const tab of others) await tab.goto(`${eu.url}/console`);
    for (const tab of [page, ...others]) {
      for (const name of ['Open claims', 'Conflicts', 'Topics', 'State machines', 'Storage', 'Audit']) {
        await follow(tab, tab.getByRole('navigation', { name: 'Pages' }).getByRole('link', { name }));
        await tab.locator('[aria-current=page]', { hasText: name }).waitFor();
        await look(tab, name.toLowerCase().replace(' ', '-'));
      }
    }
    await page.goto(`${eu.url}/console/claims`);
    await page.getByRole('button', { name: 'eu:stuck' }).click();
    await page.getByRole('heading', { name: 'eu:stuck' }).waitFor();
  },

  async 'keys that two homes granted are found from the overview, and acknowledged'({ browser }) {
    await putTopic(us.url, 'newsletters', { window_ms: 3_600_000, consistency: 'available' });
    const ask = (url, key, owner) => post(`${url}/v1/topics/newsletters/claims`, { key, owner, lease_ms: 3_600_000 });
    for (const key of ['us:reader-1', 'us:reader-2']) assert.equal((await ask(us.url, key, 'mailer-2')).verdict, 'first');
    // The home of us falls silent, and eu decides in its place.
    await whileFrozen(us, async () => {
      let n = 0;
      await until('eu decides', async () => (await ask(eu.url, `us:probe-${n += 1}`)).certainty === 'provisional');
      assert.equal((await ask(eu.url, 'us:reader-1', 'mailer-7')).verdict, 'first');
      assert.equal((await ask(eu.url, 'us:reader-2', 'mailer-8')).verdict, 'first');
    });
    const page = await open(browser, { width: 360, height: 740 });
    await page.goto(`${us.url}/console`);
    await follow(page, alertLink(page, 'of home us accepted in two regions'));
    assert.equal(page.url(), `${us.url}/console/conflicts?open=true`);
    // (The demo's clicks are in conflict by now, too.)
    await page.goto(`${us.url}/console/conflicts?topic=newsletters&open=true`);
    await until('both conflicts are listed', async () => {
      await page.reload();
      return (await page.getByText('Acknowledge us-').count()) === 2;
    });
    // A note of only white space counts as none.
    const blank = page.locator('tr', { hasText: 'mailer-8' });
    await blank.getByText('Acknowledge us-').click();
    await blank.getByLabel('Note on the action taken').fill(' ');
    await navigate(page, () => blank.getByRole('button', { name: 'Acknowledge', exact: true }).dblclick());
    const outcome = await page.locator('[data-outcome]').innerText();
    assert.match(outcome, /^Acknowledged/);
    const actions = recordActions(page);
    await reload(page);
    assert.equal(await page.getByRole('status').innerText(), outcome);
    await follow(page, page.getByRole('button', { name: 'us:reader-1' }));
    await goBack(page);
    assert.equal(await page.getByRole('status').innerText(), outcome);
    assert.deepEqual(actions, []);

    await page.getByText('mailer-7').waitFor();
    await page.getByText('Acknowledge us-').click();
    const note = page.getByLabel('Note on the action taken');
    const tooLong = 'ж'.repeat(600);
    await note.fill(tooLong);
    await follow(page, page.getByRole('button', { name: 'Acknowledge', exact: true }));
    assert.match(await page.getByRole('alert').innerText(), /^Not acknowledged: .*note/);
    assert.equal(await note.inputValue(), tooLong, 'the form returns with its input');
    await note.fill('apologised');
    await look(page, 'conflicts');
    await page.keyboard.press('Enter');
    await page.getByRole('status').getByText('Acknowledged').waitFor();
    await page.getByText('No conflicts found').waitFor();
  },

  async 'hostile content is shown and does nothing'({ page }) {
    const evil = '"\'><img src=x onerror=alert(1)><script>alert(2)</script>\u202e';
    const { claim_token } = await claim(eu.url, `eu:${evil}`, { owner: evil });
    const result = { media_type: 'text/html', headers: { link: '<https://evil.example/x.css>; rel=stylesheet' }, body: evil.repeat(900) };
    await post(`${eu.url}/v1/claims/complete`, { claim_token, outcome: 'succeeded', result });
    await find(page, eu.url, `eu:${evil}`);
    await showResult(page, 'onerror=alert(1)');
    assert.equal(await page.locator('img, main script').count(), 0);
    await look(page, 'hostile');
  },

  async 'roles and sites: who may not is shown nothing to press, and refused'({ browser, folder }) {
    const { stop, url } = await withCallers(folder);
    try {
      const page = await open(browser, { width: 360, height: 740 });
      const signIn = async (token) => {
        await page.getByLabel('Token').fill(token);
        await page.getByRole('button', { name: 'Sign in' }).click();
      };
      await page.goto(`${url}/console`);
      await look(page, 'sign-in');
      await signIn('wrong');
      await page.getByRole('alert').getByText('Invalid token').waitFor();
      await signIn('use-token');
      await page.getByRole('button', { name: 'Sign out' }).waitFor();
      await claim(eu.url, 'eu:held', { owner: 'worker-8', lease_ms: 3_600_000 });
      await find(page, url, 'eu:held');
      assert.equal(await page.getByRole('button', { name: /Force|Forget|Resolve/ }).count(), 0);
      const refused = await page.evaluate(async () => {
        const form = new URLSearchParams(new FormData(document.querySelector('form.ask')));
        form.set('kind', 'force-release');
        form.set('reason', 'because');
        return (await fetch('/console/key/do', { method: 'POST', body: form })).status;
      });
      assert.equal(refused, 403);
      await page.getByRole('button', { name: 'Sign out' }).click();
      await signIn('operate-token');
      await page.getByRole('heading', { name: 'Overview' }).waitFor();

      // A page of another site: a form of its own is refused, a link leads to the key, session and all.
      const other = await open(browser, { like: page });
      const fields = { topic: 'payments', key: 'eu:held', kind: 'force-release', reason: 'evil' };
      const inputs = Object.entries(fields).map(([name, value]) => `<input name="${name}" value="${value}">`).join('');
      const html = `<form method="post" action="${url}/console/key/do">${inputs}<button>Win</button></form><a href="${url}/console/key#topic=payments&key=eu:held">key</a>`;
      await other.route('http://evil.example/', (route) => route.fulfill({ contentType: 'text/html', body: html }));
      await other.goto('http://evil.example/');
      const [answer] = await Promise.all([other.waitForResponse(`${url}/console/key/do`), other.getByRole('button').click()]);
      assert([401, 403].includes(answer.status()), `${answer.status()}`);
      // (The browser still has to go there; it must not do so after the next step.)
      await other.waitForURL(`${url}/console/key/do`);
      assert.equal((await claim(eu.url, 'eu:held')).verdict, 'in_progress');
      await other.goto('http://evil.example/');
      await other.getByRole('link', { name: 'key', exact: true }).click();
      await other.getByRole('heading', { name: 'eu:held' }).waitFor();
    } finally {
      await stop();
    }
  },

  'an operator watches the overview': watchOverview,

  'an operator moves between pages': moveBetweenPages,

  'an operator repeats and corrects actions': repeatActions,

  'an operator clears held keys after an outage': clearHeldKeys,

  'long names fit every screen': showLongNames,

  async 'a home that is down is shown within two seconds, in both tabs'({ browser }) {
    const tabs = [await open(browser, { dark: true }), await open(browser, { width: 360, height: 740, dark: true })];
    for (const tab of tabs) await tab.goto(`${eu.url}/console`);
    process.kill(us.pids.postgres, 'SIGKILL');
    const down = tabs.map((tab) => until('the home is down', () => tab.getByText('Home us has been unreachable').isVisible()));
    const took = Math.max(...(await Promise.all(down)));
    console.log(`  a home that was killed was shown after ${took} ms`);
    assert(took < 2000, `${took} ms`);
    await tabs[0].locator('#regions tr', { hasText: /^usUnknown/ }).waitFor();
    for (const tab of tabs) await look(tab, 'home-down');
  },
};

(async () => {
  const folder = /data and logs are in (\S+)/.exec(fs.readFileSync(path.join(tools, 'demo.log'), 'utf8'))[1];
  const browser = await launch();
  try {
    await runSteps(steps, { browser, page: await open(browser), folder });
  } finally {
    await browser.close();
  }
})().catch((error) => {
  console.error(error);
  process.exitCode = 1;
});
