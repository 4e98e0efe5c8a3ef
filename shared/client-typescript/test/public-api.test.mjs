import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import test from 'node:test';
import { publicNames } from './public-api.mjs';

test('the names of every release remain', () => {
  const current = publicNames();
  const directory = new URL('../../../tests/compatibility/typescript-api/', import.meta.url);
  const listings = readdirSync(directory);
  assert.notEqual(listings.length, 0);
  for (const listing of listings) {
    const released = readFileSync(new URL(listing, directory), 'utf8').trim().split('\n');
    const removed = released.filter((name) => !current.includes(name));
    assert.deepEqual(removed, [], `removed since ${listing}: ${removed.join(', ')}`);
  }
});
