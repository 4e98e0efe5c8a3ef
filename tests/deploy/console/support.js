// The demo that tests/deploy/console/run.sh started, and helpers for the test steps.
'use strict';
const assert = require('node:assert/strict');
const { createHash } = require('node:crypto');
const { spawn } = require('node:child_process');
const { once } = require('node:events');
const fs = require('node:fs');
const path = require('node:path');
const { faults, TIMEOUT_MS } = require('./browser.js');

const [ready, tools, dedup, screenshots] = process.argv.slice(2);
const demo = JSON.parse(fs.readFileSync(ready, 'utf8'));
const [eu, us] = demo.regions;
const axe = fs.readFileSync(require.resolve('axe-core/axe.min.js'), 'utf8');

const post = async (url, body, headers = {}) => {
  const answer = await fetch(url, { method: 'POST', headers: { 'content-type': 'application/json', ...headers }, body: JSON.stringify(body) });
  return answer.json();
};

/** Creates or replaces a topic or a state machine, and waits until every home has it. */
async function put(address, definition) {
  const request = { method: 'PUT', headers: { 'content-type': 'application/json' }, body: JSON.stringify(definition) };
  await until(`all homes have ${address}`, async () => {
    const response = await fetch(address, request);
    assert.notEqual(response.status, 400, await response.text());
    return response.status === 200;
  });
}

const putTopic = (url, name, policy) => put(`${url}/v1/topics/${name}`, policy);
const putMachine = (url, name, definition) => put(`${url}/v1/machines/${name}`, definition);

async function until(what, holds) {
  const begun = Date.now();
  while (!(await holds())) {
    assert(Date.now() - begun < TIMEOUT_MS, `${what}: not within ${TIMEOUT_MS} ms`);
    await new Promise((done) => setTimeout(done, 50));
  }
  return Date.now() - begun;
}

/** Returns the result of `action` once the next page has its content. A key's or an entity's page fetches that after loading. */
async function navigate(page, action) {
  const [, result] = await Promise.all([page.waitForEvent('load'), action()]);
  await page.getByText('Looking up…').waitFor({ state: 'detached' });
  return result;
}

const follow = (page, locator) => navigate(page, () => locator.click());
const visit = (page, address) => navigate(page, () => page.goto(address));
const reload = (page) => navigate(page, () => page.reload());
const goBack = (page) => navigate(page, () => page.goBack());

/** Returns a list that collects the path of each request with which the page performs an action. */
function recordActions(page) {
  const paths = [];
  page.on('request', (request) => {
    const { pathname } = new URL(request.url());
    if (request.method() === 'POST' && ['/console/key/do', '/console/claims', '/console/conflicts'].includes(pathname)) paths.push(pathname);
  });
  return paths;
}

/** Suspends the Postgres server of one of the demo's regions while `action` runs. */
async function whileFrozen(region, action) {
  const { postgres } = region.pids;
  const children = fs.readFileSync(`/proc/${postgres}/task/${postgres}/children`, 'utf8');
  const family = [postgres, ...children.split(' ').filter(Boolean).map(Number)];
  const signal = (name) => family.forEach((pid) => {
    try {
      process.kill(pid, name);
    } catch (error) {
      // A backend may have exited since the list was read.
      if (error.code !== 'ESRCH') throw error;
    }
  });
  signal('SIGSTOP');
  try {
    await action();
  } finally {
    signal('SIGCONT');
  }
}

/** Asserts that a page has no horizontal overflow and no axe violations of the given impacts. */
async function look(page, name, impacts = ['serious', 'critical']) {
  const { width } = page.viewportSize();
  if (screenshots) {
    const dark = await page.evaluate(() => matchMedia('(prefers-color-scheme: dark)').matches);
    await page.screenshot({ path: path.join(screenshots, `${name}-${width}${dark ? '-dark' : ''}.png`), fullPage: true });
  }
  const wide = await page.evaluate(() => document.documentElement.scrollWidth);
  assert(wide <= width, `${name} is ${wide} px wide, of ${width}`);
  // (By the driver, which the page's rules do not bind.)
  if (await page.evaluate(() => !window.axe)) await page.evaluate(axe);
  const violations = await page.evaluate(async () => (await axe.run({ resultTypes: ['violations'] })).violations);
  const found = violations.filter((v) => impacts.includes(v.impact));
  assert.deepEqual(found.map((v) => `${v.id}: ${v.nodes.map((n) => n.target).join(' ')}`), [], name);
}

/** An instance beside the demo's own that asks for tokens. */
async function withCallers(folder, env = {}) {
  const token = (name) => createHash('sha256').update(`${name}-token`).digest('hex');
  const callers = ['use', 'operate'].map((name) => `[[callers]]\nname = "${name}"\ntoken_sha256 = "${token(name)}"\nrole = "${name}"\n`).join('');
  const config = path.join(tools, 'callers.toml');
  const bound = path.join(tools, 'callers.json');
  fs.rmSync(bound, { force: true });
  const text = fs.readFileSync(path.join(folder, 'eu', 'eu-1.toml'), 'utf8').replace(/^listen = .*$/m, 'listen = "127.0.0.1:0"').replace('"eu-1"', '"eu-9"');
  fs.writeFileSync(config, `${text}\n${callers}`);
  const service = spawn(dedup, ['serve', '--config', config, '--ready-file', bound], { env: { ...passwords(), ...env }, stdio: 'ignore' });
  await until('an instance with callers', () => fs.existsSync(bound));
  const url = `http://${JSON.parse(fs.readFileSync(bound, 'utf8')).listen}`;
  await until('it is ready', async () => (await fetch(`${url}/readyz`)).ok);
  const exited = once(service, 'exit');
  return { url, stop: () => { service.kill(); return exited; } };
}

function passwords() {
  const of = (region) => /password=(\S+)/.exec(region.postgres)[1];
  const homes = demo.regions.map((region) => [`DEDUP_HOME_${region.name.toUpperCase()}_PASSWORD`, of(region)]);
  const redis = new URL(eu.redis).password;
  return { ...process.env, ...Object.fromEntries(homes), DEDUP_JANITOR_PASSWORD: of(eu), DEDUP_REDIS_PASSWORD: redis };
}

/** Runs named steps in order. A step fails if a page reports a fault. */
async function runSteps(steps, context) {
  const kept = context.browser.contexts();
  for (const [name, step] of Object.entries(steps)) {
    const begun = Date.now();
    await step(context);
    assert.deepEqual(faults, [], name);
    for (const profile of context.browser.contexts()) if (!kept.includes(profile)) await profile.close();
    console.log(`console: ${name} (${Date.now() - begun} ms)`);
  }
}

module.exports = {
  dedup, eu, follow, goBack, look, navigate, passwords, post, putMachine, putTopic, recordActions, reload, runSteps, tools, until, us, visit,
  whileFrozen, withCallers,
};
