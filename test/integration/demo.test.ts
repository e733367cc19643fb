// Runs `npm run demo` with small images.
import { mkdir, mkdtemp, readFile, readdir, rm, stat, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { makeImages, nodeCommand, runQuarry, runToEnd, startProcess } from '@quarry/rig';
import type { DemoReport } from '@quarry/storm';
import { afterEach, beforeEach, expect, onTestFinished, test } from 'vitest';
import { describeWith } from '../setup/describe-with.ts';

const script = resolve(import.meta.dirname, '../../tools/demo.ts');

let directory: string;
beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), 'quarry-demo-test-'));
});
afterEach(() => rm(directory, { recursive: true }));

test('the demo unshelves from peers while the Glance store stays idle, and cleans up its files', async () => {
  const json = join(directory, 'results.json');
  const env = { ...process.env, TMPDIR: directory };
  const outcome = await runQuarry(['--size', '4MiB', '--link', '100Mbit/s', '--json', json], { script, env });
  expect(outcome.code, outcome.err).toBe(0);
  expect(outcome.out).toContain('corrupt bytes');
  expect(outcome.out).toMatch(/npm run demo -- BASE.*scan.*npm run simulate.*docs\/pilot.md\n$/s);
  const { imageBytes, withoutQuarry, withQuarry, ...report } = JSON.parse(await readFile(json, 'utf8')) as DemoReport;
  expect(report).toMatchObject({ snapshots: { length: 9 }, wrongBytes: 0 });
  expect(withQuarry.hosts).toHaveLength(3);
  expect(withoutQuarry.storeBytes).toBeGreaterThanOrEqual(imageBytes);
  expect(withQuarry.storeBytes).toBeLessThan(imageBytes / 50);
  for (const { disk, peers, store } of withQuarry.hosts) {
    expect(peers).toBeGreaterThan(store);
    expect(disk).toBeGreaterThan(peers);
  }
  expect(await readdir(directory)).toEqual(['results.json']);
});

describeWith(['qemu-utils'], "the demo with the user's images", () => {
  test('deduplicates snapshots against a compressed base image, and serves its console until Ctrl-C', async () => {
    const at = (...path: string[]): string => join(directory, ...path);
    const convert = (from: string, to: string, ...options: string[]) =>
      runToEnd(['qemu-img', 'convert', ...options, at('own', from), at('own', to)]);
    await makeImages({ dir: at('own'), seed: 2, baseBytes: 8 * 2 ** 20, snapshots: 2 });
    await convert('base.qcow2', 'compressed.qcow2', '-c', '-O', 'qcow2');
    await convert('vm-02.qcow2', 'vm-02.raw', '-O', 'raw');
    // A raw image is chunked like a qcow2 image only if it has a file system signature, so add that of ext4.
    await writeFile(at('own', 'vm-02.raw'), Buffer.concat([Buffer.alloc(0x438), Buffer.from([0x53, 0xef])]), {
      flag: 'r+',
    });
    await mkdir(at('tmp'));
    const describeFiles = async () =>
      await Promise.all((await readdir(at('own'))).map(async (name) => [name, (await stat(at('own', name))).ctimeMs]));
    const before = await describeFiles();

    const args = ['compressed.qcow2', 'vm-01.qcow2', 'vm-02.raw', '--json', '../results.json', '--console'];
    const demo = startProcess('the demo', nodeCommand(script, ...args), {
      prefix: ['env', '-C', at('own'), `TMPDIR=${at('tmp')}`],
    });
    onTestFinished(() => demo.stop());
    const line = await demo.findLine((text) => text.includes('#token='));
    const [, url = '', token] = /(http:\S+)#token=(\S+)/.exec(line) ?? [];
    const headers = { authorization: `Bearer ${token}`, connection: 'close' };
    expect(await (await fetch(`${url}v1/images`, { headers })).text()).toContain('compressed.qcow2');
    demo.signal('SIGINT');
    await demo.ended;

    const report = JSON.parse(await readFile(at('results.json'), 'utf8')) as DemoReport;
    expect(report).toMatchObject({ snapshots: [{ name: 'vm-01.qcow2' }, { name: 'vm-02.raw' }], wrongBytes: 0 });
    for (const { disk, peers, store } of report.snapshots) expect(disk).toBeGreaterThan(2 * (peers + store));
    expect(await describeFiles()).toEqual(before);
    expect(await readdir(at('tmp'))).toEqual([]);
    await expect(fetch(url)).rejects.toThrow('fetch failed');
  });
});
