import { mkdtemp, open, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { samplePack } from '@quarry/content/conformance';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { openDatabase } from '../src/database.ts';
import { ioError } from '../src/errors.ts';
import { cacheSettings } from '../src/cache-settings.ts';
import { keepStaged } from '../src/keep-staged.ts';
import type { StagedPack } from '../src/keep-staged.ts';
import { openPackCacheParts } from '../src/open-cache-parts.ts';
import type { PackCacheParts } from '../src/cache-parts.ts';
import { openCacheDirectory } from '../src/cache-directory.ts';
import { verifyPacks } from '../src/verify-packs.ts';
import { deps } from './temporary-cache.ts';

/** More microtask steps than either call needs to reach the pack file. */
const STEPS = 40;

let parts: PackCacheParts;
let close: () => Promise<void>;

beforeEach(async () => {
  const path = await mkdtemp(join(tmpdir(), 'quarry-keep-'));
  const directory = await openCacheDirectory(path);
  const database = await openDatabase(directory.index, { cacheBytes: 1e6, writeBufferBytes: 1e6, logger: deps.logger });
  parts = await openPackCacheParts({ ...deps, database, directory }, cacheSettings({ directory: path }));
  await parts.freeSpace.reserve(1); // so that later reservations need no statfs call
  close = async () => {
    await parts.batcher.close();
    parts.recency.close();
    await parts.files.close();
    await database.close();
    await rm(path, { recursive: true });
  };
});
afterEach(() => close());

async function stagePack(seed: number) {
  const pack = samplePack({ seed, chunkCount: 8, chunkBytes: () => 900 });
  const { descriptor } = pack;
  const path = join(parts.directory.stages, `${seed}.stage`);
  const handle = await open(path, 'wx+');
  await handle.writeFile(pack.bytes);
  const staged: StagedPack = { file: { path, handle }, descriptor };
  return { pack, staged };
}

// If the two calls were not synchronized, a piece written while the pack file is being replaced could be lost or could
// overwrite present chunks.
test.each(['before', 'after'])(
  'loses no data if a piece write starts up to 40 microtasks %s keepStaged',
  async (order) => {
    for (let steps = 0; steps < STEPS; steps += 1) {
      const { pack, staged } = await stagePack(steps);
      const known = await parts.lifecycle.enter(pack.descriptor);
      const calls = [() => keepStaged(parts, staged), () => parts.writer.write(known, pack.piece(0))];
      if (order === 'before') calls.reverse();
      const begun = [calls[0]!()];
      for (let step = 0; step < steps; step += 1) await Promise.resolve();
      begun.push(calls[1]!());
      const results = await Promise.allSettled(begun);
      expect(
        results.filter(({ status }) => status === 'rejected'),
        `${steps} steps`,
      ).toEqual([]);
      const read = new Uint8Array(pack.bytes.length);
      await parts.reader.read(known, pack.descriptor, { first: 0, count: 8 }, read);
      expect(Buffer.compare(read, pack.bytes), `${steps} steps`).toBe(0);
      parts.lifecycle.leave(known);
    }
  },
);

test('verification drops chunks on a bad sector, but not when it runs out of file descriptors', async () => {
  const { pack, staged } = await stagePack(0);
  await keepStaged(parts, staged);
  const known = parts.known.get(pack.descriptor.id);
  const verifyWith = (code: string) => {
    const readRaw = () => Promise.reject(ioError(Object.assign(new Error(code), { code }), 'reading'));
    return verifyPacks({ ...parts, reader: { ...parts.reader, readRaw } }, [known], { totalBytes: 0, check() {} });
  };
  await expect(verifyWith('EMFILE')).rejects.toMatchObject({ code: 'CACHE_IO' });
  expect(known.presence.presentBytes).toBe(pack.bytes.length);
  await verifyWith('EIO');
  expect(known.presence.presentBytes).toBe(0);
});
