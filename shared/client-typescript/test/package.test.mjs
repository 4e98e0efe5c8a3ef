import assert from 'node:assert/strict';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import test from 'node:test';
import { buildSync } from 'esbuild';
import { claim, newTopic, node } from './support.mjs';

function scratch(t) {
  const directory = mkdtempSync(`${tmpdir()}/scratch-`);
  t.after(() => rmSync(directory, { recursive: true }));
  return directory;
}

const program = (topic) => `import { Client } from 'dedup-client';
  new Client().processOnce('${topic}', 'a', () => 'paid').then((result) => console.log(result.value), (error) => console.log(error.code));`;

test('a minified bundle runs without the package, and exits without close()', async (t) => {
  for (const [format, extension] of [
    ['esm', 'mjs'],
    ['cjs', 'cjs'],
  ]) {
    const outfile = `${scratch(t)}/bundle.${extension}`;
    const stdin = { contents: program(await newTopic()), resolveDir: '.' };
    buildSync({ stdin, outfile, format, bundle: true, minify: true, keepNames: true, platform: 'node' });
    assert.equal(await node([outfile]), 'paid\n');
  }
});

test('preloaded modules do not run again in the renewal thread', async (t) => {
  const preload = `${scratch(t)}/preload.cjs`;
  writeFileSync(preload, "require('assert')(require('worker_threads').isMainThread)");
  assert.equal(
    await node(['--input-type=module', '-e', program(await newTopic())], { NODE_OPTIONS: `-r ${preload}` }),
    'paid\n',
  );
});

test('without permission to start a thread, nothing is claimed', async () => {
  const topic = await newTopic();
  const flag = ['--permission', '--experimental-permission'].find((flag) =>
    process.allowedNodeEnvironmentFlags.has(flag),
  );
  assert.equal(
    await node([flag, '--allow-fs-read=*', '--input-type=module', '-e', program(topic)]),
    'no-renewal-thread\n',
  );
  assert.equal((await claim(topic, 'a')).verdict, 'first');
});

test("the README's examples and the type assertions compile, and the examples run", async (t) => {
  const directory = scratch(t);
  mkdirSync(`${directory}/node_modules`);
  symlinkSync(process.cwd(), `${directory}/node_modules/dedup-client`);
  symlinkSync(`${process.cwd()}/node_modules/@types`, `${directory}/node_modules/@types`);
  const blocks = [...readFileSync('README.md', 'utf8').matchAll(/```ts\n(.*?)```/gs)].map(([, code]) => code);
  writeFileSync(`${directory}/readme.mts`, [readFileSync('test/readme-fixtures.mts'), ...blocks].join('\n'));
  for (const extension of ['mts', 'cts'])
    writeFileSync(`${directory}/types.${extension}`, readFileSync('test/types.mts'));
  const compilerOptions = {
    strict: true,
    module: 'node16',
    target: 'es2022',
    lib: ['es2022'],
    types: ['node'],
    skipLibCheck: true,
  };
  writeFileSync(`${directory}/tsconfig.json`, JSON.stringify({ compilerOptions }));
  await node(['node_modules/typescript/bin/tsc', '--project', directory]).catch(({ stdout }) => assert.fail(stdout));
  const output = await node([`${directory}/readme.mjs`]);
  assert.equal(output, 'charging order-1\ncharge m1\nack m1\nack m1\nreject\nack m1\nack m1\nreject\nemail\n');
});
