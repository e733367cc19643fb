// Runs `npm run demo` with small images.
import { mkdtemp, readFile, readdir, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { afterAll, beforeAll, expect, test } from 'vitest';
import type { DemoReport } from '../../packages/storm/src/demo/demo-report.ts';
import { runQuarry } from './support/cluster.ts';

let directory: string;
beforeAll(async () => {
  directory = await mkdtemp(join(tmpdir(), 'quarry-demo-test-'));
});
afterAll(() => rm(directory, { recursive: true }));

test('the demo unshelves from peers while the Glance store stays idle, and cleans up its files', async () => {
  const json = join(directory, 'results.json');
  const env = { ...process.env, TMPDIR: directory };
  const script = resolve(import.meta.dirname, '../../tools/demo.ts');
  const outcome = await runQuarry(['--size', '4MiB', '--link', '100Mbit/s', '--json', json], { script, env });
  expect(outcome.code, outcome.err).toBe(0);
  expect(outcome.out).toContain('corrupt bytes');
  const { imageBytes, withoutQuarry, withQuarry, ...report } = JSON.parse(await readFile(json, 'utf8')) as DemoReport;
  expect(report).toMatchObject({ hosts: 3, images: 9, wrongBytes: 0 });
  expect(withoutQuarry.storeBytes).toBeGreaterThanOrEqual(imageBytes);
  expect(withQuarry.storeBytes).toBeLessThan(imageBytes / 50);
  for (const { disk, peers, store } of withQuarry.hosts) {
    expect(peers).toBeGreaterThan(store);
    expect(disk).toBeGreaterThan(peers);
  }
  expect(await readdir(directory)).toEqual(['results.json']);
});
