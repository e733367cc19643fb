import { copyFile, mkdir, mkdtemp, rm, truncate } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { dedupScope, publicScope } from '@quarry/content';
import type { DedupScope } from '@quarry/content';
import { createCompute } from '@quarry/image';
import { createDirectoryOrigin } from '@quarry/origin';
import { createSeededRandom, systemClock } from '@quarry/runtime';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { uniqueBytes } from '../../../../test/dedup/unique-chunks.ts';
import { makeImages } from '../../../storm/src/toolkit/images.ts';
import { scanImages } from '../../src/scan/scan-images.ts';
import type { ScanOptions, ScanSource } from '../../src/scan/scan-images.ts';
import type { ScanReport } from '../../src/scan/scan-tally.ts';

let dir = '';
const compute = createCompute({ maxThreads: 0 });
beforeAll(async () => {
  dir = await mkdtemp(join(tmpdir(), 'quarry-scan-'));
  await makeImages({ dir: join(dir, 'store'), seed: 1, baseBytes: 2 ** 23, snapshots: 5 });
});
afterAll(async () => {
  await compute.close();
  await rm(dir, { recursive: true });
});

async function sourcesOf(directory: string, scopes: Readonly<Record<string, DedupScope>> = {}): Promise<ScanSource[]> {
  const origin = createDirectoryOrigin({ clock: systemClock }, { directory });
  const sources: ScanSource[] = [];
  for await (const image of origin.list())
    sources.push({ origin, image: { ...image, dedupScope: scopes[image.ref] ?? publicScope } });
  return sources;
}

function scan(sources: readonly ScanSource[], options: Partial<ScanOptions> = {}, seed = 1): Promise<ScanReport> {
  const deps = { clock: systemClock, random: createSeededRandom(seed), compute };
  return scanImages(deps, sources, options);
}

describe('scanImages', () => {
  test('reports the same unique size as an independent implementation', async () => {
    const sources = await sourcesOf(join(dir, 'store'));
    const report = await scan(sources);
    const paths = sources.map(({ image }) => join(dir, 'store', image.ref));
    expect(report).toMatchObject({ images: { found: 6, chosen: 6, read: 6 }, fixedImages: 6, keptOneIn: 1 });
    expect(report.uniqueBytes).toBe((await uniqueBytes([], paths, 'fixed-64k')).bytes);
    expect(report.allUniqueBytes).toEqual({ least: report.uniqueBytes, most: report.uniqueBytes });
  });

  test('does not deduplicate across projects, and reports the resulting duplicate data', async () => {
    const [a, b] = [dedupScope('project:a'), dedupScope('project:b')];
    const store = join(dir, 'two');
    await mkdir(store);
    for (const name of ['vm-a', 'vm-b']) await copyFile(join(dir, 'store', 'base.qcow2'), join(store, name));
    const report = await scan(await sourcesOf(store, { 'vm-a': a, 'vm-b': b }));
    const { bytes: once } = await uniqueBytes([], join(store, 'vm-a'), 'fixed-64k');
    expect(report).toMatchObject({ uniqueBytes: 2 * once, behindBordersBytes: once });
    await copyFile(join(store, 'vm-a'), join(store, 'public'));
    const shared = await scan(await sourcesOf(store, { 'vm-a': a, 'vm-b': b }));
    expect(shared).toMatchObject({ uniqueBytes: once, behindBordersBytes: 0 });
  });

  test('stays within the reported error when limited memory forces it to sample chunks', async () => {
    const sources = await sourcesOf(join(dir, 'store'));
    const exact = await scan(sources);
    const report = await scan(sources, { maxChunks: 100 });
    expect(report.keptOneIn).toBeGreaterThan(1);
    expect(Math.abs(report.uniqueBytes - exact.uniqueBytes)).toBeLessThan(2 * report.uniqueBytesError);
  });

  test('reports bounds that contain the true total when it reads only a sample of the images', async () => {
    const sources = await sourcesOf(join(dir, 'store'));
    const exact = await scan(sources);
    const report = await scan(sources, { sample: 0.5 });
    expect(report.images).toEqual({ found: 6, chosen: 3, read: 3 });
    expect(report.allUniqueBytes.least).toBeLessThan(exact.uniqueBytes);
    expect(report.allUniqueBytes.most).toBeGreaterThan(exact.uniqueBytes);
  });

  test('reports the completely read images as a sample when it is stopped', async () => {
    const stop = new AbortController();
    let images = 0;
    let image: string | undefined;
    const onProgress: ScanOptions['onProgress'] = (progress) => {
      if (progress.image !== image) images += 1;
      image = progress.image;
      if (images === 4) stop.abort(new Error('stopped'));
    };
    const sources = await sourcesOf(join(dir, 'store'));
    const report = await scan(sources, { signal: stop.signal, concurrent: 1, onProgress });
    expect(report.images.read).toBeGreaterThanOrEqual(3); // 4 if the last one was already buffered
    expect(report.images.read).toBeLessThanOrEqual(4);
    expect(report.failures).toEqual([]);
    expect(report.allUniqueBytes.most).toBeGreaterThan(report.uniqueBytes);
  });

  test('excludes and reports an image that changes during the scan', async () => {
    const store = join(dir, 'truncated');
    await mkdir(store);
    for (const name of ['a', 'b']) await copyFile(join(dir, 'store', 'base.qcow2'), join(store, name));
    const sources = await sourcesOf(store);
    await truncate(join(store, 'b'), 70_000);
    const report = await scan(sources);
    expect(report.images.read).toBe(1);
    expect(report.failures).toMatchObject([{ image: 'b' }]);
  });

  test('rejects with the underlying error if no image can be read', async () => {
    const store = join(dir, 'gone');
    await mkdir(store);
    await copyFile(join(dir, 'store', 'base.qcow2'), join(store, 'a'));
    const sources = await sourcesOf(store);
    await rm(join(store, 'a'));
    await expect(scan(sources)).rejects.toMatchObject({ code: 'IMAGE_SOURCE_FAILED' });
  });
});
