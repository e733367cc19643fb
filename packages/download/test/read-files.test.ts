// After `verifyCached`, the file ranges that `readFiles` yields must contain the image's data, as must a linked file.
import { execSync } from 'node:child_process';
import { existsSync, readdirSync, readlinkSync, writeSync } from 'node:fs';
import { mkdtemp, open, readdir, readFile, rm, truncate, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { digestRangesSync, type DigestRanges } from '@quarry/content';
import { createCompute, verifyCached, type ImageRange } from '@quarry/image';
import { systemClock } from '@quarry/runtime';
import { createDiskCache } from '@quarry/cache';
import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { propertyRuns } from '../../../test/setup/property-runs.ts';
import { anyImage, noise } from '../../image/test/support/any-image.ts';
import { connect } from '../../image/test/support/fetch-node.ts';
import { readRanges } from '../../image/test/support/read-batches.ts';
import { createTestNode, ingestBytes } from '../../image/test/support/test-node.ts';
import { fillFromLocalFile, openImageFile, type ImageFile } from '../src/index.ts';
import type { ImageFileOptions } from '../src/file/file-port.ts';

const CHUNK = 65_536;
const { signal } = new AbortController();

/** Starts a host with an empty disk cache, and a peer that has the image. */
async function start(image: Uint8Array) {
  const seeder = createTestNode();
  const found = await ingestBytes(seeder, image);
  const root = await mkdtemp(join(tmpdir(), 'quarry-read-files-'));
  const state = { hashedBytes: 0, beforeHashing: async () => {} };
  const damaged: string[] = [];
  const deps = { ...seeder, clock: systemClock, onDamaged: (path: string) => void damaged.push(path) };
  const cache = await createDiskCache(deps, { directory: root, reserveBytes: 0 });
  const digestRanges: DigestRanges = async (ranges) => {
    await state.beforeHashing();
    for (const { length } of ranges) state.hashedBytes += length;
    return digestRangesSync(ranges);
  };
  const compute = { ...createCompute({ maxThreads: 0 }), digestRanges };
  const node = connect({ ...createTestNode(), cache: cache.packs, catalog: cache.images }, [seeder], [seeder]);
  const file = openImageFile({ ...node, compute, clock: systemClock }, found);
  return {
    root,
    state,
    node,
    file,
    damaged,
    async verifyAndRead(wanted: readonly ImageRange[]): Promise<Buffer> {
      await verifyCached({ ...node, compute }, found.manifest, { descriptorOf: await file.describe() });
      return await readAll(file, wanted);
    },
    open: (options: ImageFileOptions) => openImageFile({ ...node, compute, clock: systemClock }, found, options),
    async packFiles(): Promise<string[]> {
      const entries = await readdir(join(root, 'packs'), { recursive: true, withFileTypes: true });
      return entries.filter(({ name }) => name.endsWith('.pack')).map((each) => join(each.parentPath, each.name));
    },
    async [Symbol.asyncDispose]() {
      await file.close();
      await cache.close();
      const openPaths = readdirSync('/proc/self/fd')
        .map((fd) => `/proc/self/fd/${fd}`)
        .filter((link) => existsSync(link))
        .map((link) => readlinkSync(link));
      await rm(root, { recursive: true });
      expect(openPaths.filter((path) => path.startsWith(root))).toEqual([]);
    },
  };
}

async function readAll(file: ImageFile, wanted: readonly ImageRange[]): Promise<Buffer> {
  const parts: Buffer[] = [];
  for await (const { length, ranges } of file.readFiles(wanted))
    parts.push(ranges.length > 0 ? readRanges(ranges) : Buffer.alloc(length));
  return Buffer.concat(parts);
}

const DAMAGES: Readonly<Record<string, (path: string, share: number) => Promise<void>>> = {
  async none() {},
  async flipped(path, share) {
    await using file = await open(path, 'r+');
    await file.write('damage', Math.floor(share * (await file.stat()).size));
  },
  truncated: (path, share) => truncate(path, Math.floor(share * CHUNK)),
};

test('readFiles yields correct data after verifyCached, even if the cache files were corrupted or truncated', async () => {
  const share = fc.double({ min: 0, max: 1, noNaN: true });
  const round = fc.record({
    shares: fc.array(fc.tuple(share, share), { maxLength: 4 }),
    damage: fc.constantFrom(...Object.keys(DAMAGES)),
    at: share,
  });
  const property = fc.property(anyImage, fc.array(round, { minLength: 2, maxLength: 3 }), async (image, rounds) => {
    await using host = await start(image);
    for (const { shares, damage, at } of rounds) {
      const ends = shares.map((pair) => pair.map((part) => Math.floor(part * image.length)).sort((a, b) => a - b));
      const wanted = ends.map(([from = 0, to = 0]) => ({ from, to }));
      const expected = Buffer.concat(wanted.map(({ from, to }) => image.subarray(from, to)));
      expect((await host.verifyAndRead(wanted)).equals(expected)).toBe(true);
      await host.node.cache.sync();
      for (const path of await host.packFiles()) await DAMAGES[damage]?.(path, at);
    }
  });
  await fc.assert(property, { numRuns: propertyRuns(25) });
});

describe('verification of cached chunks', () => {
  const image = noise(40 * CHUNK, 4);
  async function startWithHalf() {
    const host = await start(image);
    await host.file.fill([{ from: 0, to: image.length / 2 }]);
    const [path = ''] = await host.packFiles();
    /** Downloads the rest of the image, checks all of its data, and resolves to the fraction that had to be hashed. */
    const read = async (): Promise<number> => {
      await host.file.fill();
      await host.node.cache.sync();
      host.state.hashedBytes = 0;
      expect((await host.verifyAndRead([{ from: 0, to: image.length }])).equals(image)).toBe(true);
      return host.state.hashedBytes / image.length;
    };
    return { ...host, path, read };
  }

  test('hashes every cached chunk once, and not again in readFiles', async () => {
    await using host = await startWithHalf();
    expect([await host.read(), await host.read()]).toEqual([1, 1]);
    expect(host.damaged).toEqual([]);
  });

  test('readFiles finds and replaces a truncated pack file by itself', async () => {
    await using host = await startWithHalf();
    await truncate(host.path, 3 * CHUNK);
    expect(
      (await readAll(host.file, [{ from: 0, to: image.length / 2 }])).equals(image.subarray(0, image.length / 2)),
    ).toBe(true);
    expect(host.damaged).toEqual([host.path]);
  });

  test.for([
    ['repairs a copy that went wrong once', 1],
    ['fails if every copy goes wrong', Infinity],
  ] as const)('linking a whole file %s', async ([, times]) => {
    await using host = await startWithHalf();
    await using file = host.open({ cacheFile: { directory: undefined } });
    let damages = 0;
    host.state.beforeHashing = async () => {
      const [name = ''] = await readdir(join(host.root, 'images'));
      if (damages < times) await DAMAGES.flipped?.(join(host.root, 'images', name), 0.25);
      damages += 1;
    };
    if (times === 1) expect((await readFile(await file.link())).equals(image)).toBe(true);
    else await expect(file.link()).rejects.toMatchObject({ code: 'IMAGE_CHUNKS_ABSENT' });
    expect(host.damaged).toEqual([]);
  });

  test('hashes the chunks that it copies into a whole file only once', async () => {
    await using host = await startWithHalf();
    await using file = host.open({ cacheFile: { directory: undefined } });
    expect((await readFile(await file.link())).equals(image)).toBe(true);
    // The cached half is rounded up to whole chunks.
    expect(host.state.hashedBytes / image.length).toBeGreaterThanOrEqual(0.5);
    expect(host.state.hashedBytes / image.length).toBeLessThan(0.75);
  });

  test('does not hash the chunks again that arrive while a whole file is linked', async () => {
    await using host = await start(image);
    await using file = host.open({ cacheFile: { directory: undefined } });
    expect((await readFile(await file.link())).equals(image)).toBe(true);
    expect(host.state.hashedBytes).toBe(0);
  });

  test.for(['unfinished', 'finished'])('repairs an %s image file before linking it', async (state) => {
    await using host = await start(image);
    await using file = host.open({ cacheFile: { directory: undefined } });
    await (state === 'finished' ? file.link().then(rm) : file.fill());
    const [name = ''] = await readdir(join(host.root, 'images'));
    await DAMAGES.flipped?.(join(host.root, 'images', name), 0.5);
    expect((await readFile(await file.link())).equals(image)).toBe(true);
    if (state === 'unfinished') expect(host.damaged).toEqual([join(host.root, 'images', name)]);
  });

  test('hashes a repeated chunk once', async () => {
    await using host = await start(Buffer.alloc(200 * CHUNK, 0xff));
    await host.file.fill();
    await host.verifyAndRead([{ from: 0, to: 200 * CHUNK }]);
    expect(host.state.hashedBytes).toBeGreaterThan(0);
    expect(host.state.hashedBytes).toBeLessThanOrEqual(8 * CHUNK);
  });

  test.for([
    [
      'a write that preserves the mtime',
      'touch -r $0 t && dd if=/dev/urandom of=$0 count=1 conv=notrunc && touch -r t $0',
    ],
    ['a direct I/O write', 'dd if=/dev/urandom of=$0 bs=4k count=1 conv=notrunc oflag=direct'],
    ['a punched hole', 'fallocate --punch-hole --length 4096 $0'],
    ['a zeroed range', 'fallocate --zero-range --length 4096 $0'],
    ['truncation and extension', 'cp $0 t && truncate -s 4096 $0 && truncate -r t $0'],
    ['being overwritten by cp', 'head -c $(stat -c %s $0) /dev/urandom > t && cp -p --reflink=auto t $0'],
  ] as const)(
    'returns correct data from a pack file after %s, even if the cache writes to the file afterwards',
    async ([, command]) => {
      await using host = await startWithHalf();
      for (let round = 0; round < 2; round += 1) {
        execSync(command.replaceAll('$0', host.path), { cwd: host.root, stdio: 'pipe' });
        expect(await host.read()).toBeGreaterThan(0);
      }
    },
  );
});

test('readFiles yields a long contiguous run as a single file range', async () => {
  await using host = await start(noise(300 * CHUNK, 5));
  await host.file.fill();
  const batches = await Array.fromAsync(host.file.readFiles([{ from: 1, to: 300 * CHUNK }]), ({ ranges }) => ranges);
  expect(batches).toMatchObject([[{ position: 1, length: 300 * CHUNK - 1 }]]);
});

test('readFiles yields scattered chunks in one batch with read-only file descriptors', async () => {
  await using host = await start(noise(40 * CHUNK, 1));
  await host.file.fill();
  expect(await host.packFiles()).toHaveLength(1);
  const wanted = Array.from({ length: 20 }, (_, i) => ({ from: 2 * i * CHUNK, to: (2 * i + 1) * CHUNK }));
  const lengths: number[] = [];
  for await (const { length, ranges } of host.file.readFiles(wanted)) {
    lengths.push(length);
    for (const { fd } of ranges) expect(() => writeSync(fd, 'x')).toThrow('EBADF');
  }
  expect(lengths).toEqual([20 * CHUNK]);
});

test('fillFromLocalFile caches data from a local file only if it matches the image', async () => {
  const image = noise(40 * CHUNK + 5, 3);
  await using host = await start(image);
  const fillWith = async (bytes: Buffer, ranges: readonly ImageRange[]): Promise<void> => {
    await writeFile(join(host.root, 'copy'), bytes);
    await using copy = await open(join(host.root, 'copy'));
    await fillFromLocalFile(host.node, host.file, { fd: copy.fd, ranges }, { signal });
  };
  const ranges = [
    { from: 3 * CHUNK, to: 20 * CHUNK },
    { from: 39 * CHUNK, to: image.length },
  ];
  for (const wrong of [Buffer.from(image).fill(0, 5 * CHUNK, 5 * CHUNK + 9), image.subarray(0, -1)])
    await expect(fillWith(wrong, ranges)).rejects.toMatchObject({ code: 'IMAGE_ORIGIN_MISMATCH' });
  expect(host.node.cache.usage().presentBytes).toBe(0);
  await fillWith(image, ranges);
  expect([...ranges, { from: 0, to: image.length }].map((range) => host.file.has(range))).toEqual([true, true, false]);
  expect((await host.node.cache.verify()).badChunks).toEqual([]);
});
