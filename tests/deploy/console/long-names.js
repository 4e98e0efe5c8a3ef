// Pages with the longest names fit a phone and a desktop, light and dark. Called by test.js.
'use strict';
const assert = require('node:assert/strict');
const { open } = require('./browser.js');
const { eu, follow, look, post, putMachine, putTopic, runSteps, visit } = require('./support.js');

const TOPICS = Array.from({ length: 120 }, (_, n) => `com.example.fulfilment.${n}.`.padEnd(n ? 70 : 249, 'warehouse_events_'));
const [LONGEST_TOPIC] = TOPICS;
const [MACHINE, FROM, EVENT, TO] = ['customs', 'awaiting', 'confirm', 'released'].map((start) => start.padEnd(64, '_by_the_customs_office'));

/** The colours do not depend on the width, so one width in the dark scheme is enough. */
async function lookEverywhere(page, name) {
  for (const [width, colorScheme] of [[390, 'light'], [390, 'dark'], [1440, 'light']]) {
    await page.setViewportSize({ width, height: 900 });
    await page.emulateMedia({ colorScheme });
    await look(page, `long-${name}`);
  }
}

/** Creates a topic with one first verdict and one duplicate. */
async function createBusyTopic(name) {
  await putTopic(eu.url, name, { window_ms: 3_600_000, on_failure: 'hold' });
  const { counts } = await post(`${eu.url}/v1/topics/${name}/checks/batch`, { items: [{ key: 'eu:1' }, { key: 'eu:1' }] });
  assert.deepEqual(counts, { first: 1, duplicate: 1 });
}

const steps = {
  async 'a state machine and its entity'({ page }) {
    const [transitions, compensate] = [{ [FROM]: { [EVENT]: TO } }, { [TO]: { [EVENT]: EVENT } }];
    await putMachine(eu.url, MACHINE, { initial: FROM, final: [TO], transitions, compensate, window_ms: 3_600_000 });
    const entity = `eu:${'declaration'.repeat(15)}`;
    assert.equal((await post(`${eu.url}/v1/machines/${MACHINE}/events`, { entity, event: EVENT, event_id: 'e'.repeat(100) })).verdict, 'applied');
    await visit(page, `${eu.url}/console/machines`);
    await page.getByRole('heading', { name: MACHINE }).waitFor();
    await lookEverywhere(page, 'machine');
    await visit(page, `${eu.url}/console/machines#${new URLSearchParams({ machine: MACHINE, entity })}`);
    assert.equal(await page.locator('.standing .mark').innerText(), TO);
    await lookEverywhere(page, 'entity');
  },

  async 'the runbook'({ page }) {
    await visit(page, `${eu.url}/console/runbook`);
    await lookEverywhere(page, 'runbook');
  },

  async 'the overview with 120 topics, each of which can be reached'({ page }) {
    const waiting = TOPICS.values();
    await Promise.all(Array.from({ length: 6 }, async () => { for (const name of waiting) await createBusyTopic(name); }));
    const { claim_token } = await post(`${eu.url}/v1/topics/${LONGEST_TOPIC}/claims`, { key: 'eu:held' });
    await post(`${eu.url}/v1/claims/release`, { claim_token });
    await visit(page, `${eu.url}/console?period=1h&name=fulfilment`);
    await page.getByText('1 to 50 of 120').waitFor();
    await page.locator('#alerts').getByText(LONGEST_TOPIC).waitFor();
    await lookEverywhere(page, 'overview');
    const names = () => page.locator('#grid tbody th').allInnerTexts();
    const listed = await names();
    for (const range of ['51 to 100 of 120', '101 to 120 of 120']) {
      await follow(page, page.getByRole('link', { name: 'Next', exact: true }));
      await page.getByText(range).waitFor();
      listed.push(...(await names()));
    }
    assert.deepEqual(listed.sort(), TOPICS.toSorted());
  },

  async 'a topic\'s page'({ page }) {
    await visit(page, `${eu.url}/console/topics`);
    await follow(page, page.getByRole('link', { name: LONGEST_TOPIC }));
    assert.equal(await page.locator('h1').innerText(), LONGEST_TOPIC);
    await lookEverywhere(page, 'topic');
  },

  async 'the audit log with a long word in a reason'({ page }) {
    const reason = 'W'.repeat(600);
    await post(`${eu.url}/v1/topics/${LONGEST_TOPIC}/records/resolve`, { key: 'eu:held', as: 'succeeded', reason });
    await visit(page, `${eu.url}/console/audit?topic=${LONGEST_TOPIC}`);
    await page.getByText(reason).waitFor();
    await lookEverywhere(page, 'audit');
  },
};

module.exports = async ({ browser }) => runSteps(steps, { browser, page: await open(browser) });
