// Draws docs/pictures from the demo's incident: a retry storm in one region, and a claim whose owner is gone. Called by tests/deploy/console/run.sh.
'use strict';
const fs = require('node:fs');
const path = require('node:path');
const { launch, open } = require('./browser.js');

const [eu] = JSON.parse(fs.readFileSync(process.argv[2], 'utf8')).regions;
const pictures = path.join(__dirname, '../../../docs/pictures');

(async () => {
  const browser = await launch();
  const wide = await open(browser, { width: 1280, height: 960 });
  await wide.goto(`${eu.url}/console`);
  // The storm begins after 45 s.
  await wide.locator('#alerts').getByText('The duplicate rate rose sharply').waitFor({ timeout: 180_000 });
  await wide.locator('#hour canvas').waitFor();
  await wide.waitForTimeout(20_000);

  const body = JSON.stringify({ key: 'eu:order-81734', owner: 'charge-7f9c', lease_ms: 1000 });
  await fetch(`${eu.url}/v1/topics/payments/claims`, { method: 'POST', headers: { 'content-type': 'application/json' }, body });
  await wide.waitForTimeout(5000);
  fs.mkdirSync(pictures, { recursive: true });
  await wide.screenshot({ path: path.join(pictures, 'console-overview.png') });
  const phone = await open(browser, { width: 360, height: 760, dark: true });
  await phone.goto(`${eu.url}/console/key#topic=payments&key=eu:order-81734`);
  await phone.locator('.told').waitFor();
  await phone.screenshot({ path: path.join(pictures, 'console-key.png') });
  await browser.close();
})().catch((error) => {
  console.error(error);
  process.exitCode = 1;
});
