// Checks that compaction with a fixed-size index shares nearly all identical blocks, with few reads per block.
import { mkdtemp, readFile, rm, stat, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createRateLimit, createVirtualClock } from '@quarry/runtime';
import * as fc from 'fast-check';
import { expect, onTestFinished, test } from 'vitest';
import { BLOCK_BYTES, type Block, type BlockFiles } from '../../src/compact/block-files.ts';
import { ENTRY_BYTES } from '../../src/compact/block-index.ts';
import { fileSystems, findUnsupportedReason } from '../../src/compact/check-directory.ts';
import { compactFiles, type CompactDeps } from '../../src/compact/compact-files.ts';
import { loadState, saveState } from '../../src/compact/compact-state.ts';
import { MAX_NEW_EXTENTS, planWindow, WINDOW_BLOCKS } from '../../src/compact/plan-window.ts';
import { createSyntheticStore } from '../../../../benchmarks/synthetic-store.ts';

const blocksPerFile = 2 * WINDOW_BLOCKS;
const FILE_BYTES = blocksPerFile * BLOCK_BYTES;

async function start(bases: number, maxIndexBytes?: number) {
  const directory = await mkdtemp(join(tmpdir(), 'quarry-index-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  const path = join(directory, 'index');
  const store = createSyntheticStore({ blocksPerFile, bases });
  const run = async (count: number, deps: Partial<CompactDeps> = {}, signal = new AbortController().signal) => {
    const state = await loadState(path, store.list(count), maxIndexBytes);
    const usual = { disk: store.disk, limit: { take: () => undefined }, save: async () => {} };
    const counts = await compactFiles({ ...usual, ...deps }, state, { signal });
    await saveState(path, state);
    return counts;
  };
  return { ...store, path, run };
}

test.for([1, 4, 20])(
  'finds most shared blocks when the index holds only 1 block in 80 (base images: %i)',
  async (bases) => {
    const maxIndexBytes = (160 * blocksPerFile * ENTRY_BYTES) / 80;
    const { run, list, countDuplicateBytes, path } = await start(bases, maxIndexBytes);
    const { freedBytes, readBytes } = await run(160);
    const found = freedBytes / countDuplicateBytes(list(160));
    // With 20 base images, only a tenth of the shared blocks fit in the index.
    expect(found).toBeGreaterThan(bases === 1 ? 0.98 : 0.7);
    expect(readBytes).toBeLessThanOrEqual(2 * 160 * FILE_BYTES);
    expect((await stat(path)).size).toBeLessThan(maxIndexBytes + 160 * 50);
    expect(await run(160)).toMatchObject({ readBytes: 0 });
  },
);

test("keeps deduplicating new snapshots when each day's snapshots are deleted two days later", async () => {
  const { run, deleted } = await start(1);
  await run(8);
  for (let night = 1; night < 10; night += 1) {
    for (let file = 0; file < 8 * (night - 1); file += 1) deleted.add(`${file}`);
    const { freedBytes, readBytes } = await run(8 * (night + 1));
    expect(freedBytes).toBeGreaterThan(0.68 * 8 * FILE_BYTES); // 75% of each file is unchanged
    expect(readBytes).toBeLessThanOrEqual(2 * 8 * FILE_BYTES);
  }
});

test('finishes all other files without reporting a failure if a file is deleted at any point', async () => {
  const property = fc.property(fc.nat(3), fc.nat(300), async (victim, afterCalls) => {
    const { run, deleted, disk } = await start(1);
    let calls = 0;
    const count = <T>(result: T): T => {
      calls += 1;
      if (calls > afterCalls) deleted.add(`${victim}`);
      return result;
    };
    const deleting: BlockFiles = {
      read: (...args) => count(disk.read(...args)),
      share: (...args) => count(disk.share(...args)),
    };
    expect(await run(4, { disk: deleting })).toMatchObject({ failures: [], busyFiles: [] });
    expect(await run(4)).toMatchObject({ readBytes: 0 });
  });
  await fc.assert(property, { numRuns: 20 });
});

test('a corrupt index never causes a failure or a request to share blocks that differ', async () => {
  const { run, path } = await start(1);
  await run(2);
  const saved = await readFile(path);
  const places = fc.array(fc.oneof(fc.nat(120), fc.nat(saved.length - 1)));
  const property = fc.property(places, fc.nat(255), fc.nat(saved.length), async (damaged, byte, lost) => {
    const bytes = Buffer.from(saved);
    for (const at of damaged) bytes[at] = byte;
    await writeFile(path, bytes.subarray(0, bytes.length - lost));
    const counts = await run(3);
    expect(counts).toMatchObject({ freedBytes: counts.duplicateBytes, failures: [] });
  });
  await fc.assert(property, { numRuns: 20 });
});

test('applies the rate limit to all reads, and resumes a stopped run in the middle of a file', async () => {
  const { run, disk } = await start(1);
  const clock = createVirtualClock();
  const stop = new AbortController();
  const began = Promise.withResolvers<void>();
  let readBytes = 0;
  const read: BlockFiles['read'] = (from, count, options) => {
    began.resolve();
    readBytes += count * BLOCK_BYTES;
    return disk.read(from, count, options);
  };
  const running = run(2, { disk: { ...disk, read }, limit: createRateLimit(clock, FILE_BYTES / 10) }, stop.signal);
  await began.promise;
  await clock.advance(22_000);
  expect(readBytes / FILE_BYTES).toBeCloseTo(2.2, 1);
  stop.abort();
  await running;
  expect((await run(2)).readBytes).toBeLessThanOrEqual(FILE_BYTES);
});

test('limits the extents in a window, no matter how scattered its changes and source blocks are', async () => {
  const cells = fc.array(fc.constantFrom('same', 'same', 'same', 'moved', 'changed', 'zeros'), {
    maxLength: WINDOW_BLOCKS,
    size: 'max',
  });
  await fc.assert(
    fc.property(cells, (all) => {
      const digestOf = (cell: string, at: number): number => ({ zeros: 0, changed: 1e6 + at })[cell] ?? 1 + at;
      const blocks = all.map((cell, at): Block => ({ digest: digestOf(cell, at), address: 0, exclusiveBytes: 1 }));
      const diskOffsetOf = (at: number): number => (all[at] === 'moved' ? 2e6 : 1e6);
      const sources = all.map((_, block) => {
        const address = (diskOffsetOf(block) + block) * BLOCK_BYTES;
        return { file: 1, block, digest: 1 + block, address, exclusiveBytes: 1 };
      });
      const offsets: (number | 'hole')[] = all.map(() => 0);
      for (const { at, source, count } of planWindow(blocks, sources).shares)
        for (let block = at; block < at + count; block += 1) {
          expect(blocks[block]?.digest).toBe(source === 'hole' ? 0 : 1 + source.block + block - at);
          offsets[block] = source === 'hole' ? source : diskOffsetOf(block);
        }
      expect(offsets.filter((offset, at) => offset !== offsets[at - 1]).length).toBeLessThanOrEqual(
        MAX_NEW_EXTENTS + 1,
      );
      if (all.length < MAX_NEW_EXTENTS)
        expect(all.filter((cell, at) => cell !== 'changed' && offsets[at] === 0)).toEqual([]);
    }),
  );
});

test('rejects NFS and ZFS with a fix specific to each', () => {
  expect(findUnsupportedReason(fileSystems.nfs, () => true)).toContain('on the NFS server');
  expect(findUnsupportedReason(fileSystems.zfs, () => true)).toContain('its own compression');
});
