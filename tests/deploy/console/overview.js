// The overview's controls, links and chart. Called by test.js.
'use strict';
const assert = require('node:assert/strict');
const { open } = require('./browser.js');
const { eu, follow, look, navigate, post, putTopic, runSteps, until, us } = require('./support.js');

const TOPIC = 'invoices';
const MINUTE_MS = 60_000;

const rowsOf = (page, selector) => page.locator(selector).evaluateAll((rows) => (
  rows.map((row) => [...row.cells].map((cell) => cell.textContent.trim()))
));
const grid = (page) => rowsOf(page, '#grid tbody tr');
const legend = (page) => rowsOf(page, '#hour .u-legend tr');

/** Sends `count` checks of a group, of which `distinct` are first. */
function check(region, group, count, distinct) {
  const items = Array.from({ length: count }, (_, n) => ({ key: `${region.name}:invoice-${n % distinct}`, group }));
  return post(`${region.url}/v1/topics/${TOPIC}/checks/batch`, { items });
}

/** Runs in the page. Collects the texts that are drawn on a canvas, such as the labels of the chart's axes. */
function recordCanvasTexts() {
  const { fillText } = CanvasRenderingContext2D.prototype;
  window.canvasTexts = [];
  CanvasRenderingContext2D.prototype.fillText = function (text, ...rest) {
    window.canvasTexts.push(text);
    fillText.call(this, text, ...rest);
  };
}

const steps = {
  async 'the name filter keeps the period, and a cell leads to its topic\'s groups in its region'({ page }) {
    await putTopic(eu.url, TOPIC, { window_ms: 3_600_000, on_failure: 'hold' });
    await Promise.all([check(eu, 'billing', 10, 8), check(eu, 'ledger', 30, 2), check(us, 'mailer', 4, 4)]);
    await page.goto(`${eu.url}/console`);
    await follow(page, page.getByRole('navigation', { name: 'Period' }).getByRole('link', { name: '1 hour' }));
    await page.getByLabel('Filter topics').fill('INVOICE');
    await navigate(page, () => page.keyboard.press('Enter'));
    assert.equal(await page.locator('#grid h2').innerText(), 'Duplicate rate by topic, past hour');
    await page.locator('#grid').getByRole('link', { name: '0.0% 0 of 4', exact: true }).waitFor();
    const cell = page.locator('#grid').getByRole('link', { name: '75.0% 30 of 40' });
    await cell.waitFor();
    assert.deepEqual((await grid(page)).map(([topic]) => topic), [TOPIC]);

    await follow(page, cell);
    assert.equal(await page.locator('h1').innerText(), `Overview of ${TOPIC} in eu`);
    assert.equal(await page.locator('#grid h2').innerText(), 'Duplicate rate by consumer group, past hour');
    assert.deepEqual(await grid(page), [['ledger open claims', '93.3% 28 of 30'], ['billing open claims', '20.0% 2 of 10']]);
    await look(page, 'groups');
  },

  async 'an alert leads to its section of the runbook'({ page }) {
    const { claim_token } = await post(`${eu.url}/v1/topics/${TOPIC}/claims`, { key: 'eu:invoice-held' });
    await post(`${eu.url}/v1/claims/release`, { claim_token });
    await page.goto(`${eu.url}/console?topic=${TOPIC}`);
    await follow(page, page.locator('#alerts').getByRole('link', { name: 'Runbook: DedupInDoubt' }));
    const heading = page.locator(':target');
    assert.equal(await heading.innerText(), 'DedupInDoubt');
    const { y } = await heading.boundingBox();
    assert(Math.abs(y) < 50, `the section begins ${y} px below the top of the window`);
  },

  async 'Pause shows its state and stops all requests'({ browser }) {
    const page = await open(browser);
    await page.clock.install();
    await page.goto(`${eu.url}/console`);
    await page.locator('#hour canvas').waitFor();
    await page.getByRole('button', { name: 'Pause' }).click();
    const notice = page.getByRole('status').filter({ hasText: 'Paused' });
    assert.match(await notice.innerText(), /^Paused\. The page shows the state at \d\d:\d\d:\d\d UTC\.$/);
    // The page records its own requests, because the driver learns of them only after a delay.
    await page.evaluate(() => {
      const original = fetch;
      window.requested = new Set();
      window.fetch = (address, ...rest) => { window.requested.add(address.split('?')[0]); return original(address, ...rest); };
    });
    const requested = () => page.evaluate(() => [...window.requested].sort());
    await page.clock.fastForward(MINUTE_MS);
    assert.deepEqual(await requested(), []);
    await look(page, 'paused');

    await page.getByRole('button', { name: 'Resume' }).click();
    await page.clock.runFor(10);
    assert.deepEqual(await requested(), ['/console/hour', '/console/live']);
    assert.equal(await notice.count(), 0);
    await page.getByRole('button', { name: 'Pause' }).dblclick();
    assert.equal(await notice.count(), 0, 'a double click pauses and resumes');
  },

  async 'the chart crosses midnight in UTC, and its legend has values without hovering'({ browser }) {
    const page = await open(browser, { timezoneId: 'Asia/Kathmandu' });
    await page.addInitScript(recordCanvasTexts);
    await page.route('**/console/hour?*', (route) => {
      const isDay = route.request().url().includes('period=24h');
      const [step, length] = isDay ? [30 * MINUTE_MS, 48] : [MINUTE_MS, 60];
      const now = Date.parse('2027-01-01T00:25:30Z');
      const start = (n) => now - (now % step) - (length - 1 - n) * step;
      const counts = Array.from({ length }, (_, n) => [start(n), [2000 - 20 * n, 20 * n]]);
      const regions = [{ name: 'ap', counts: null }, { name: 'eu', counts }, { name: 'us', counts: [] }];
      return route.fulfill({ json: { now_ms: now, step_ms: step, regions } });
    });
    await page.goto(`${eu.url}/console`);
    await page.locator('#hour').getByText('00:25 UTC').waitFor();
    const expected = (rate) => [['Until', '00:25 UTC'], ['ap (unknown)', 'no verdicts'], ['eu', rate], ['us', 'no verdicts']];
    assert.deepEqual(await legend(page), expected('59.0% (1,180 of 2,000)'));
    const times = await page.evaluate(() => [...new Set(window.canvasTexts)].filter((text) => !text.endsWith('%')));
    assert.deepEqual(times, ['23:30', '23:45', '00:00', '00:15']);

    await page.locator('#hour .u-over').hover({ position: { x: 1, y: 50 } });
    await page.locator('#hour').getByText('23:26 UTC').waitFor();
    assert.deepEqual((await legend(page))[2], ['eu', '0.0% (0 of 2,000)']);
    await page.getByRole('button', { name: '24 hours' }).click();
    await page.locator('#hour').getByText('47.0%').waitFor();
    assert.deepEqual(await legend(page), expected('47.0% (940 of 2,000)'));
  },

  async 'a page that cannot reach its instance says so, until it can again'({ browser }) {
    const page = await open(browser, { width: 390, height: 740 });
    await page.goto(`${eu.url}/console`);
    await page.context().setOffline(true);
    assert.match(await page.getByRole('alert').innerText(), /^Cannot reach eu-\d\. This page is out of date\. It shows the state at \d\d:\d\d:\d\d UTC\.$/);
    await look(page, 'unreachable');
    await page.context().setOffline(false);
    await page.getByRole('alert').waitFor({ state: 'hidden' });

    await page.route('**/console/key', (route) => (route.request().method() === 'POST' ? route.abort() : route.fallback()), { times: 2 });
    await page.goto(`${eu.url}/console/key#topic=${TOPIC}&key=eu%3Ainvoice-held`);
    assert.equal(await page.getByRole('alert').innerText(), 'The lookup failed. Reload the page to try again.');
    await page.reload();
    assert.equal(await page.locator('.standing').innerText(), 'In doubt');
  },
};

module.exports = ({ browser, page }) => runSteps(steps, { browser, page });
