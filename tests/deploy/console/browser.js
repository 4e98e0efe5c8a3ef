// A browser whose pages may neither break their own rules nor fail.
'use strict';
const { chromium } = require('playwright-core');
const { spawnSync } = require('node:child_process');

const QUIET = ['--disable-lcd-text', '--disable-quic', '--no-first-run', '--disable-background-networking', '--disable-component-update', '--disable-sync'];

/** What went wrong on any page: broken rules of the Content-Security-Policy, errors of scripts, dialogs. */
const faults = [];

exports.faults = faults;

/** Only a failing test waits this long. */
exports.TIMEOUT_MS = 120_000;

exports.launch = () => {
  const found = spawnSync('sh', ['-c', 'command -v chromium'], { encoding: 'utf8' }).stdout.trim();
  return chromium.launch({ executablePath: found, args: ['--no-sandbox', '--disable-gpu', ...QUIET] });
};

/** A page in a profile of its own, or in that of `like`. */
exports.open = async (browser, { width = 1280, height = 900, dark = false, timezoneId, like } = {}) => {
  const context = like?.context() ?? (await browser.newContext({ viewport: { width, height }, colorScheme: dark ? 'dark' : 'light', timezoneId }));
  context.setDefaultTimeout(exports.TIMEOUT_MS);
  const page = await context.newPage();
  await page.addInitScript(() => addEventListener('securitypolicyviolation', (e) => console.error(`rule broken: ${e.violatedDirective} ${e.blockedURI}`)));
  page.on('console', (message) => {
    // (A page with a status like 403 is one of what is tested.)
    if (message.type() === 'error' && !message.text().startsWith('Failed to load resource')) faults.push(`${page.url()}: ${message.text()}`);
  });
  page.on('pageerror', (error) => faults.push(`${page.url()}: ${error}`));
  page.on('dialog', (dialog) => { faults.push(`${page.url()}: dialog ${dialog.message()}`); dialog.dismiss(); });
  return page;
};
