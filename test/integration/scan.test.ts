// Tests `quarry scan` as an operator runs it: without a daemon, a cluster key or a data directory.
import { mkdir, mkdtemp, readdir, rm, symlink, writeFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import type { StormEstimate } from '../../packages/dedup/src/scan/estimate-storm.ts';
import type { ScanReport } from '../../packages/dedup/src/scan/scan-tally.ts';
import { makeImages } from '../../packages/storm/src/toolkit/images.ts';
import type { GeneratedImage } from '../../packages/storm/src/toolkit/images.ts';
import { uniqueBytes } from '../dedup/unique-chunks.ts';
import { describeWithGlance } from '../glance/describe-with-glance.ts';
import { startGlance } from '../glance/start-glance.ts';
import type { Glance } from '../glance/start-glance.ts';
import { runQuarry } from './support/cluster.ts';

let dir = '';
let images: readonly GeneratedImage[] = [];
beforeAll(async () => {
  dir = await mkdtemp(join(tmpdir(), 'quarry-scan-test-'));
  images = await makeImages({ dir: join(dir, 'store'), seed: 5, baseBytes: 2 ** 22, snapshots: 3 });
});
afterAll(() => rm(dir, { recursive: true }));

type Json = ScanReport & { readonly storm: StormEstimate | null };

async function scan(...args: readonly string[]): Promise<Json> {
  const outcome = await runQuarry(['scan', '--json', ...args]);
  expect(outcome).toMatchObject({ code: 0, err: '' });
  return JSON.parse(outcome.out) as Json;
}

describe('quarry scan', () => {
  test('reports the exact bytes read from the store for a directory of qcow2 images', async () => {
    const report = await scan(join(dir, 'store'), '--storm', '4', '--link', '1Gbit/s');
    const paths = images.map(({ path }) => path);
    const { bytes: unique } = await uniqueBytes([], paths, 'fixed-64k');
    const bytes = images.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0);
    expect(report).toMatchObject({ readBytes: bytes, uniqueBytes: unique, fixedImages: 4 });
    expect(report.storm?.today.storeBytes).toBe(bytes);
    expect(report.storm?.cold.storeBytes).toBeCloseTo(unique, 0);
    expect(await readdir(join(dir, 'store'))).toHaveLength(4); // the scan created no files
  });

  test('counts the same unique bytes as a reference script for raw files with content-defined chunking', async () => {
    const raw = await makeImages({ dir: join(dir, 'raw'), seed: 6, baseBytes: 2 ** 21, snapshots: 2, format: 'raw' });
    const report = await scan(join(dir, 'raw'));
    expect(report.fixedImages).toBe(0);
    const paths = raw.map(({ path }) => path);
    expect(report.uniqueBytes).toBe((await uniqueBytes([], paths, 'cdc-64k')).bytes);
    expect(report.zeroBytes).toBeGreaterThan(0);
  });

  test('follows a symbolic link to an image', async () => {
    const path = images[0]?.path ?? '';
    await symlink(path, join(dir, 'latest.qcow2'));
    const { readBytes, uniqueBytes: unique } = await scan(path);
    expect(await scan(join(dir, 'latest.qcow2'))).toMatchObject({ readBytes, uniqueBytes: unique });
  });

  test('prints a human-readable table without revealing image contents', async () => {
    const secret = 'secret-of-a-guest';
    await mkdir(join(dir, 'plain'));
    await writeFile(join(dir, 'plain', 'image.raw'), Buffer.from(secret.repeat(100)));
    const outcome = await runQuarry(['scan', join(dir, 'plain')]);
    expect(outcome).toMatchObject({ code: 0, err: '' });
    expect(outcome.out).toContain('dedup');
    expect(outcome.out).not.toContain(secret);
  });

  test('limits its read rate to --rate', async () => {
    const report = await scan(join(dir, 'store'), '--rate', '40MiB/s');
    expect(report.images.read).toBe(4);
    expect(report.readBytes / report.seconds).toBeLessThan(44 * 2 ** 20);
  });

  test.for([
    [['scan'], 'specify image files or directories', 2],
    [['scan', '/no/such/directory'], 'no such file or directory: /no/such/directory', 2],
    [['scan', '.', '--sample', '0%'], '--sample is "0%"', 2],
    [['scan', '.', '--hosts', '3'], '--storm', 2],
    [['scan', '--origin', 'glance', '--origin-url', 'http://127.0.0.1:1'], 'Check that the server is running', 4],
  ] as const)('explains the error and exits non-zero for the arguments %s', async ([args, message, code]) => {
    const outcome = await runQuarry(args);
    expect(outcome.err).toContain(message);
    expect(outcome.code).toBe(code);
  });

  test('reports that Glance rejected the token, without printing the token', async () => {
    const server = createServer((_, response) => response.writeHead(401).end()).listen(0, '127.0.0.1');
    const token = join(dir, 'token');
    await writeFile(token, 'gAAAA-very-secret');
    try {
      const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
      const args = ['scan', '--origin', 'glance', '--origin-url', url, '--origin-token-file', token];
      const outcome = await runQuarry(args);
      expect(outcome.code).toBe(4);
      expect(outcome.err).toContain('ORIGIN_UNAUTHORIZED');
      expect(outcome.err).not.toContain('very-secret');
    } finally {
      server.close();
    }
  });
});

describeWithGlance('quarry scan with a real Glance', () => {
  let glance: Glance;
  beforeAll(async () => {
    const policy = join(dir, 'policy.yaml');
    await writeFile(policy, '"publicize_image": ""\n');
    glance = await startGlance({ dir: join(dir, 'glance'), extraConfig: `[oslo_policy]\npolicy_file = ${policy}\n` });
    const [base, ...snapshots] = images;
    await glance.createImage({
      name: 'base',
      diskFormat: 'qcow2',
      path: base?.path ?? '',
      more: { visibility: 'public' },
    });
    for (const [i, { name, path }] of snapshots.entries())
      await glance.createImage({ name, diskFormat: 'qcow2', path, more: { owner: i === 0 ? 'red' : 'blue' } });
  });
  afterAll(() => glance?.stop());

  test('reports one dedup scope per project when reading through the Glance API', async () => {
    const report = await scan('--origin', 'glance', '--origin-url', glance.url);
    const [base, red, ...blue] = images.map((image) => image.path) as [string, string, ...string[]];
    const countUnique = async (paths: readonly string[]): Promise<number> =>
      (await uniqueBytes([], paths, 'fixed-64k')).bytes;
    const within = await Promise.all([[base], ...[red, ...blue].map((path) => [base, path])].map(countUnique));
    const [publicBytes = 0, withRed = 0, ...withBlue] = within;
    expect(Object.fromEntries(report.scopes.map((found) => [found.dedupScope, found.uniqueBytes]))).toEqual({
      public: publicBytes,
      'project:red': withRed - publicBytes,
      'project:blue': withBlue.reduce((sum, bytes) => sum + bytes - publicBytes, 0),
    });
    const all = await countUnique(images.map((image) => image.path));
    expect(report.uniqueBytes - report.behindBordersBytes).toBe(all);
  });

  test("reports a single dedup scope when reading Glance's store as a directory", async () => {
    const report = await scan(glance.imagesDir);
    expect(report.scopes).toMatchObject([{ dedupScope: 'public', images: 4 }]);
  });
});
