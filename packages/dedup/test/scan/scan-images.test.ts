import { mkdir, mkdtemp, open, readdir, rm, stat, truncate, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { imageRef } from '@quarry/content';
import { createCompute } from '@quarry/image';
import { createDirectoryOrigin } from '@quarry/origin';
import { runToEnd } from '@quarry/rig';
import { createSeededRandom, systemClock } from '@quarry/runtime';
import { afterAll, afterEach, beforeAll, describe, expect, test } from 'vitest';
import { describeWith } from '../../../../test/setup/describe-with.ts';
import { createRawConverter } from '../../../daemon/src/features/scan/raw-converter.ts';
import type { ScanSource } from '../../src/scan/read-chunks.ts';
import { scanImages } from '../../src/scan/scan-images.ts';
import type { ScanOptions, ScanPlan } from '../../src/scan/scan-images.ts';
import type { ScanReport } from '../../src/scan/scan-report.ts';
import { createTemporaryDirectory } from '../../src/scan/temporary-directory.ts';

const BLOCK_BYTES = 2 ** 16;
const compute = createCompute({ maxThreads: 0 });
const openDirectory = (directory: string) => createDirectoryOrigin({ clock: systemClock }, { directory });

let dir = '';
const at = (name: string): string => join(dir, name);
beforeAll(async () => {
  dir = await mkdtemp(join(tmpdir(), 'quarry-scan-'));
  await mkdir(at('temporary'));
});
afterEach(async () => expect(await readdir(at('temporary'))).toEqual([]));
afterAll(async () => {
  await compute.close();
  await rm(dir, { recursive: true });
});

/** Returns compressible data that depends only on `id`. Block 0 is all zeros, and block 1 starts like an ext4 disk. */
function blockOf(id: number): Uint8Array {
  if (id === 0) return new Uint8Array(BLOCK_BYTES);
  const bytes = createSeededRandom(id).bytes(BLOCK_BYTES);
  const block = bytes.map((byte) => byte & 0x0f);
  if (id === 1) block.set([0x53, 0xef], 0x438);
  return block;
}

function range(first: number, count: number): number[] {
  return Array.from({ length: count }, (_, i) => first + i);
}

async function sourceOf(name: string): Promise<ScanSource> {
  const origin = openDirectory(dir);
  return { origin, image: await origin.describe(imageRef(name)) };
}

async function writeDisk(name: string, blocks: readonly number[]): Promise<ScanSource> {
  await writeFile(at(name), Buffer.concat(blocks.map(blockOf)));
  return await sourceOf(name);
}

function planOf(source: ScanSource, snapshots: readonly ScanSource[], isPublic = true): ScanPlan {
  const base = { ...source, isPublic };
  return { bases: [base], snapshots: snapshots.map((snapshot) => ({ ...snapshot, base })) };
}

function scan(plan: ScanPlan, options: Partial<ScanOptions> = {}, seed = 1): Promise<ScanReport> {
  const converter = createRawConverter(systemClock);
  const random = createSeededRandom(seed);
  const deps = { clock: systemClock, random, compute, converter, openDirectory, temporaryRoot: at('temporary') };
  return scanImages(deps, plan, { signal: new AbortController().signal, ...options });
}

function blocksOf({ images }: ScanReport): Record<string, number> {
  return Object.fromEntries(images.map(({ name, storedBytes }) => [name, storedBytes / BLOCK_BYTES]));
}

/** Snapshot `vm-N` adds N blocks to its base image. */
async function writePool(): Promise<ScanPlan> {
  const snapshots = await Promise.all(range(1, 6).map((n) => writeDisk(`vm-${n}`, [1, 2, ...range(10, n)])));
  return planOf(await writeDisk('base', [1, 2]), snapshots);
}

describe('scanImages', () => {
  test('shares public chunks with all images, and private chunks only with snapshots of that base image', async () => {
    const golden = { ...(await writeDisk('golden', [1, 2, 5, 6])), isPublic: false };
    const twin = { ...(await writeDisk('twin', [1, 2, 5, 6])), isPublic: false };
    const linux = { ...(await writeDisk('linux', [1, 2, 3, 3, 0])), isPublic: true };
    const update = { ...(await writeDisk('update', [1, 2, 4])), isPublic: true };
    const blocks = [1, 2, 3, 4, 5, 6, 7, 7, 0];
    const snapshots = [
      { ...(await writeDisk('of-golden', blocks)), base: golden },
      { ...(await writeDisk('also-of-golden', blocks)), base: golden },
      { ...(await writeDisk('of-linux', blocks)), base: linux },
    ];
    const report = await scan({ bases: [golden, twin, linux, update], snapshots });
    const bases = { linux: 3, update: 1, golden: 2, twin: 2 };
    expect(blocksOf(report)).toEqual({ ...bases, 'of-golden': 1, 'also-of-golden': 1, 'of-linux': 3 });
    expect(report).toMatchObject({ sizing: { snapshots: 3, baseImageBytes: 8 * BLOCK_BYTES }, isTooHigh: false });
  });

  test('compares a sample with its base image, and reports the standard error of the delta', async () => {
    const plan = await writePool();
    const squaredErrors: number[] = [];
    const reported: number[] = [];
    for (const seed of range(1, 60)) {
      const report = await scan(plan, { sample: 0.5 }, seed);
      expect(report.images.map(({ role }) => role)).toEqual(['public base', 'snapshot', 'snapshot', 'snapshot']);
      expect({ base: 2, ...Object.fromEntries(range(1, 6).map((n) => [`vm-${n}`, n])) }).toMatchObject(
        blocksOf(report),
      );
      expect(report.sizing.snapshots).toBe(6);
      squaredErrors.push((report.sizing.deltaBytes - 3.5 * BLOCK_BYTES) ** 2);
      reported.push((report.sizing.deltaErrorBytes ?? 0) ** 2);
    }
    const ratio = reported.reduce((a, b) => a + b) / squaredErrors.reduce((a, b) => a + b);
    expect(ratio).toBeGreaterThan(0.7);
    expect(ratio).toBeLessThan(1.4);
  });

  test('reports the completely read snapshots as a sample when it is stopped', async () => {
    const stop = new AbortController();
    const onProgress: ScanOptions['onProgress'] = ({ doneBytes, totalBytes }) => {
      if (doneBytes === totalBytes) stop.abort(new Error('stopped'));
    };
    const report = await scan(await writePool(), { signal: stop.signal, onProgress });
    expect(report.images).toHaveLength(1 + 5);
    expect(report).toMatchObject({ failures: [], sizing: { snapshots: 6 } });
    expect(report.sizing.deltaErrorBytes).toBeGreaterThan(0);
  });

  test.for([
    ['vm-2', false],
    ['base', true],
  ] as const)('excludes and reports the image %s if it changes during the scan', async ([image, isTooHigh]) => {
    const plan = await writePool();
    await truncate(at(image), 70_000);
    const report = await scan(plan);
    expect(report.images).toHaveLength(6);
    expect(report).toMatchObject({ failures: [{ image }], isTooHigh });
  });

  test('rejects with the underlying error if no snapshot can be read', async () => {
    const plan = planOf(await writeDisk('base', [1]), [await writeDisk('gone', [1])]);
    await rm(at('gone'));
    await expect(scan(plan)).rejects.toMatchObject({ code: 'ORIGIN_NOT_FOUND' });
  });

  test('uses fixed-size chunks for a sparse raw file that does not look like a disk', async () => {
    const write = async (name: string, first: number): Promise<ScanSource> => {
      await writeDisk(name, [first, 3]);
      {
        await using file = await open(at(name), 'r+');
        await file.write(blockOf(4), 0, BLOCK_BYTES, 64 * 2 ** 20);
      }
      return await sourceOf(name);
    };
    const report = await scan(planOf(await write('unknown', 2), [await write('disk', 1)]));
    expect(blocksOf(report)).toEqual({ unknown: 3, disk: 1 });
  });

  test('scans raw files that do not look like disks without converting them', async () => {
    const plan = planOf(await writeDisk('unknown', range(2, 40)), [await writeDisk('changed', [1, ...range(3, 39)])]);
    const steps = new Set<string>();
    const report = await scan(plan, { onProgress: ({ step }) => steps.add(step) });
    expect({ blocks: blocksOf(report), steps: [...steps] }).toEqual({
      blocks: { unknown: 40, changed: 1 },
      steps: ['scanning'],
    });
  });

  test('refuses temporary files that would fill the file system', async () => {
    await using directory = await createTemporaryDirectory(at('temporary'));
    await expect(directory.reserve(2 ** 60)).rejects.toThrow(/more free space. Set TMPDIR/);
  });
});

describeWith(['qemu-utils'], 'scanImages with other disk formats', () => {
  const FORMATS = {
    raw: ['-O', 'raw'],
    qcow2: ['-O', 'qcow2'],
    'compressed qcow2': ['-O', 'qcow2', '-c'],
    'compressed qcow2 with large clusters': ['-O', 'qcow2', '-c', '-o', 'cluster_size=512K'],
    vmdk: ['-O', 'vmdk'],
  } as const;
  const convert = async (name: string, blocks: readonly number[], format: keyof typeof FORMATS) => {
    await writeDisk('disk', blocks);
    await runToEnd(['qemu-img', 'convert', '-f', 'raw', ...FORMATS[format], at('disk'), at(name)]);
    return await sourceOf(name);
  };
  const baseBlocks = [...range(1, 32), 0];
  const snapshotBlocks = [...range(1, 30), ...range(100, 3)];

  test.for(Object.keys(FORMATS) as (keyof typeof FORMATS)[])('compares the disk of a %s base image', async (format) => {
    const base = await convert('base', baseBlocks, format);
    const snapshot = await writeDisk('snapshot', snapshotBlocks);
    const metadataBlocks = format === 'qcow2' ? 5 : 0;
    for (const isPublic of [true, false])
      expect(blocksOf(await scan(planOf(base, [snapshot], isPublic)))).toEqual({
        base: 32 + metadataBlocks,
        snapshot: 3,
      });
  });

  test.for([
    ['public', 3],
    ['private', 33],
  ] as const)('counts the file of a compressed snapshot of a %s image, and %i blocks', async ([visibility, blocks]) => {
    const base = await writeDisk('base', baseBlocks);
    const snapshot = await convert('snapshot', snapshotBlocks, 'compressed qcow2');
    const { sizing } = await scan(planOf(base, [snapshot], visibility === 'public'));
    const fileBytes = sizing.deltaBytes - blocks * BLOCK_BYTES;
    expect(fileBytes).toBeLessThanOrEqual((await stat(at('snapshot'))).size);
    expect(fileBytes).toBeGreaterThan(16 * BLOCK_BYTES);
  });

  test('rejects an overlay, whose size says nothing about its disk', async () => {
    const base = await writeDisk('base', baseBlocks);
    await runToEnd(['qemu-img', 'create', '-f', 'qcow2', '-F', 'raw', '-b', at('base'), at('overlay')]);
    await expect(scan(planOf(base, [await sourceOf('overlay')]))).rejects.toMatchObject({ code: 'SCAN_BACKING_FILE' });
  });

  test("reports that the estimate is too high if an image fails the seeder's inspection", async () => {
    const { origin, image } = await convert('base', baseBlocks, 'compressed qcow2');
    const mislabeled = { origin, image: { ...image, format: 'raw' } };
    const report = await scan(planOf(mislabeled, [await writeDisk('snapshot', snapshotBlocks)]));
    expect(report.images[0]?.conversionProblem).toContain('declared as "raw"');
    expect(report).toMatchObject({ sizing: { deltaBytes: 33 * BLOCK_BYTES }, isTooHigh: true });
  });
});
