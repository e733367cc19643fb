import { appendFile, copyFile, mkdir, readFile, readdir, rm, stat, truncate, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { addRun, chunkOffset, chunksOf, createChunkSet, publicScope } from '@quarry/content';
import type { PackId, PackCache } from '@quarry/content';
import { digestsOf, samplePack } from '@quarry/content/conformance';
import type { SamplePack } from '@quarry/content/conformance';
import { createDiskCache } from '@quarry/cache';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import type { Logger } from '@quarry/runtime';
import { deps, packPath, temporaryCache } from './temporary-cache.ts';
import type { TemporaryCache } from './temporary-cache.ts';

let temporary: TemporaryCache;
beforeEach(async () => {
  temporary = await temporaryCache();
});
afterEach(() => temporary.dispose());

const pack = samplePack({ seed: 1 });
const other = samplePack({ seed: 2 });
const { id } = pack.descriptor;

async function writeBoth(): Promise<void> {
  for (const each of [pack, other]) {
    await temporary.cache.packs.addPack(each.descriptor);
    for (const piece of each.pieces()) await temporary.cache.packs.writePiece(piece);
  }
}

test('erases chunks from the disk even if their pack is referenced, but not if it is pinned', async () => {
  await writeBoth();
  const { packs } = temporary.cache;
  const { descriptor } = pack;
  const chunks = createChunkSet(descriptor.chunkCount);
  addRun(chunks, 1, 2);
  const [from, to] = [chunkOffset(descriptor, 1), chunkOffset(descriptor, 3)];
  const path = packPath(temporary.directory, id);
  const before = await readFile(path);
  await packs.pin([id], 'a guest');
  expect(await packs.eraseChunks(id, chunks)).toBe(0);
  await packs.unpin('a guest');
  const reference = packs.reference([id]);
  expect(await packs.eraseChunks(id, chunks)).toBe(to - from);
  reference.release();
  expect((await readFile(path)).equals(before.fill(0, from, to))).toBe(true);
  expect(await packs.verify()).toMatchObject({ badChunks: [] });
  await expect(packs.readChunks(id, 1, 1)).rejects.toMatchObject({ code: 'CACHE_CHUNK_ABSENT' });
});

function descriptorPath(pack: PackId): string {
  return packPath(temporary.directory, pack).replace(/pack$/, 'descriptor');
}

/** Closes the cache, lets `work` modify its files, and reopens it. */
async function whileClosed(work: () => Promise<unknown>): Promise<PackCache> {
  await temporary.cache.close();
  await work();
  return (await temporary.reopen()).packs;
}

async function expectWhole(cache: PackCache, whole: SamplePack): Promise<void> {
  const bytes = await cache.readChunks(whole.descriptor.id, 0, whole.descriptor.chunkCount);
  expect(Buffer.compare(bytes, whole.bytes)).toBe(0);
}

function presentIn(cache: PackCache, pack: PackId): number[] {
  return [...chunksOf(cache.present(pack) ?? createChunkSet(1))];
}

describe('pack file corruption', () => {
  test('truncating a pack file while the cache is closed loses only the chunks beyond the new end', async () => {
    await writeBoth();
    const cache = await whileClosed(() =>
      truncate(packPath(temporary.directory, id), chunkOffset(pack.descriptor, 6) + 5),
    );
    expect(presentIn(cache, id)).toEqual([0, 1, 2, 3, 4, 5]);
    expect(Buffer.compare(await cache.readChunks(id, 0, 6), pack.run(0, 6))).toBe(0);
    await expectWhole(cache, other);
    for (const piece of pack.pieces()) await cache.writePiece(piece);
    await expectWhole((await temporary.reopen()).packs, pack);
  });

  test('verifies a truncated and overwritten pack file on open, and drops the corrupt chunks', async () => {
    await writeBoth();
    const cache = await whileClosed(async () => {
      await truncate(packPath(temporary.directory, id), chunkOffset(pack.descriptor, 2));
      await appendFile(packPath(temporary.directory, id), Buffer.alloc(300));
    });
    expect(presentIn(cache, id)).toEqual([0, 1]);
  });

  test('chunks truncated from a pack file while the cache is open become absent and can be rewritten', async () => {
    await writeBoth();
    const { packs } = temporary.cache;
    const notified: string[] = [];
    packs.onAbsent((absent) => notified.push(absent));
    await truncate(packPath(temporary.directory, id), chunkOffset(pack.descriptor, 9));
    await expect(packs.readChunks(id, 7, 4)).rejects.toMatchObject({ code: 'CACHE_CHUNK_ABSENT' });
    expect(presentIn(packs, id)).toEqual([0, 1, 2, 3, 4, 5, 6, 7, 8]);
    expect(notified).toEqual([id]);
    await packs.writePiece(pack.piece(2));
    await expectWhole(packs, pack);
  });

  test('marks all chunks absent but retains the pack if its pack file is missing on open', async () => {
    await writeBoth();
    const cache = await whileClosed(() => rm(packPath(temporary.directory, id)));
    expect(presentIn(cache, id)).toEqual([]);
    await expect(cache.readChunks(id, 0, 1)).rejects.toMatchObject({ code: 'CACHE_CHUNK_ABSENT' });
    await cache.writePiece(pack.piece(1));
    // Writing creates a new pack file. The chunks of the lost file must not reappear as present after a restart.
    const reopened = (await temporary.reopen()).packs;
    expect(presentIn(reopened, id)).toEqual([4, 5, 6, 7]);
    expect((await reopened.verify()).badChunks).toEqual([]);
  });

  test('verify reports every chunk of a zeroed pack file, and the chunks stay absent after a restart', async () => {
    await writeBoth();
    const cache = await whileClosed(() =>
      writeFile(packPath(temporary.directory, id), Buffer.alloc(pack.bytes.length)),
    );
    const report = await cache.verify();
    expect(report.badChunks).toEqual(Array.from({ length: 11 }, (_, chunk) => ({ pack: id, chunk })));
    expect(presentIn((await temporary.reopen()).packs, id)).toEqual([]);
  });
});

describe('descriptor corruption', () => {
  test.for([
    ['partially written', (path: string) => truncate(path, 100)],
    ['missing', (path: string) => rm(path)],
    [
      'replaced with that of another pack',
      async (path: string) => await copyFile(descriptorPath(other.descriptor.id), path),
    ],
  ] as const)('forgets a pack whose descriptor is %s, and allows it to be added again', async ([, damage]) => {
    await writeBoth();
    const cache = await whileClosed(() => damage(descriptorPath(id)));
    await expect(cache.readChunks(id, 0, 1)).rejects.toMatchObject({ code: 'CACHE_PACK_UNKNOWN' });
    expect(await cache.findPack(id)).toBeUndefined();
    expect(cache.usage().packs).toBe(1);
    expect(await cache.findChunks(digestsOf(pack, [0]), { scopes: [publicScope], allowAbsent: true })).toEqual([
      undefined,
    ]);
    await cache.addPack(pack.descriptor);
    expect(presentIn(cache, id)).toEqual([]);
    for (const piece of pack.pieces()) await cache.writePiece(piece);
    await expectWhole(cache, pack);
    await expectWhole((await temporary.reopen()).packs, pack);
  });

  test("verify detects a corrupt descriptor and reports all of the pack's chunks as bad", async () => {
    await writeBoth();
    const cache = await whileClosed(() => truncate(descriptorPath(id), 100));
    const report = await cache.verify();
    expect(report.badChunks).toHaveLength(11);
    expect(report.checkedChunks).toBe(11);
  });
});

describe('stray files', () => {
  test('verify reports stray files without deleting them', async () => {
    await writeBoth();
    const { directory } = temporary;
    const unknownPack = samplePack({ seed: 3 }).descriptor.id;
    const strays = [
      packPath(directory, unknownPack),
      packPath(directory, unknownPack).replace(/pack$/, 'descriptor'),
      join(directory, 'packs', id.slice(0, 2), 'notes.txt'),
      join(directory, 'packs', 'core'),
      join(directory, 'stages', '99.stage'),
    ].sort();
    for (const stray of strays) {
      await mkdir(join(stray, '..'), { recursive: true });
      await writeFile(stray, 'x');
    }
    const { packs } = temporary.cache;
    expect((await packs.verify()).strayFiles).toEqual(strays);
    for (const stray of strays) await rm(stray);
    expect(await packs.verify()).toMatchObject({ badChunks: [], strayFiles: [] });
    await expectWhole(packs, pack);
  });

  test('logs stray files when the cache opens', async () => {
    const { directory } = temporary;
    const stray = join(directory, 'packs', 'core');
    await temporary.cache.close();
    await writeFile(stray, 'x');
    const warnings: unknown[] = [];
    const logger: Logger = { ...deps.logger, child: () => logger, warn: (_, fields) => void warnings.push(fields) };
    await (await createDiskCache({ ...deps, logger }, { directory })).close();
    expect(warnings).toEqual([{ files: 1, examples: [stray] }]);
  });

  test('does not trust the contents of a stray pack file when that pack is added', async () => {
    await writeBoth();
    const { directory } = temporary;
    const saved = await readFile(packPath(directory, id));
    await temporary.cache.packs.evict(0);
    await writeFile(packPath(directory, id), saved.fill(7, 0, 10));
    await temporary.cache.packs.addPack(pack.descriptor);
    expect(presentIn(temporary.cache.packs, id)).toEqual([]);
    for (const piece of pack.pieces()) await temporary.cache.packs.writePiece(piece);
    await expectWhole(temporary.cache.packs, pack);
    expect((await temporary.cache.packs.verify()).badChunks).toEqual([]);
  });

  test('deletes on open a pack file left behind by an interrupted eviction', async () => {
    await writeBoth();
    const path = packPath(temporary.directory, id);
    const saved = await readFile(path);
    await temporary.cache.packs.evict(other.bytes.length);
    const cache = await whileClosed(() => writeFile(path, saved));
    expect((await cache.verify()).strayFiles).toEqual([]);
    expect(cache.present(id)).toBeUndefined();
    await expect(stat(path)).rejects.toMatchObject({ code: 'ENOENT' });
  });
});

describe('index corruption', () => {
  const index = (): string => join(temporary.directory, 'index');
  const filesOf = async (kind: RegExp): Promise<string[]> =>
    (await readdir(index())).filter((name) => kind.test(name)).map((name) => join(index(), name));
  const truncateAll = async (kind: RegExp, bytes: number): Promise<void> => {
    for (const path of await filesOf(kind)) await truncate(path, bytes);
  };
  const removeAll = async (kind: RegExp): Promise<void> => {
    for (const path of await filesOf(kind)) await rm(path);
  };

  test.for([
    ['CURRENT is empty', 'repaired', () => truncateAll(/^CURRENT$/, 0)],
    ['CURRENT is missing', 'repaired', () => removeAll(/^CURRENT$/)],
    ['CURRENT points to the wrong file', 'repaired', () => writeFile(join(index(), 'CURRENT'), 'MANIFEST-999999\n')],
    ['MANIFEST is truncated', 'repaired', () => truncateAll(/^MANIFEST/, 10)],
    ['MANIFEST is missing', 'repaired', () => removeAll(/^MANIFEST/)],
    ['all tables are empty', 'repaired', () => truncateAll(/ldb$/, 0)],
    ['all tables are truncated', 'repaired', () => truncateAll(/ldb$/, 100)],
    ['all tables are missing', 'repaired', () => removeAll(/ldb$/)],
    ['every file is empty', 'repaired', () => truncateAll(/./, 0)],
    ['the log is empty', undefined, () => truncateAll(/log$/, 0)],
    ['the index directory is missing', 'lost', () => rm(index(), { recursive: true })],
  ] as const)('opens the cache and recovers its chunks when %s', async ([, damage, corruptIndex]) => {
    await writeBoth();
    const large = samplePack({ seed: 4, chunkBytes: () => 8192 });
    await temporary.cache.packs.addPack(large.descriptor);
    for (const piece of [0, 1, 2]) await temporary.cache.packs.writePiece(large.piece(piece));
    await temporary.reopen(); // moves records to a table file; later writes go to the log
    await temporary.cache.packs.pin([id], 'later');
    const cache = await whileClosed(corruptIndex);
    expect(temporary.cache.indexDamage).toBe(damage);
    expect((await cache.verify()).badChunks).toEqual([]);
    for (const each of [pack, other, large]) await expectWhole(cache, each);
    await expectWhole((await temporary.reopen()).packs, pack);
    expect(temporary.cache.indexDamage).toBeUndefined();
  });

  test('moves aside an index that cannot be repaired', async () => {
    await writeBoth();
    const cache = await whileClosed(async () => {
      await truncateAll(/^MANIFEST/, 0);
      await mkdir(join(index(), '000001.dbtmp')); // blocks the repair's output file
    });
    expect(temporary.cache.indexDamage).toBe('replaced');
    expect(await readdir(`${index()}.damaged`)).toContain('CURRENT');
    expect((await cache.verify()).badChunks).toEqual([]);
    await expectWhole(cache, pack);
  });

  test('index recovery does not delete a pack whose descriptor is unreadable but not known to be corrupt', async () => {
    await writeBoth();
    const descriptor = descriptorPath(id);
    const cache = await whileClosed(async () => {
      await rm(index(), { recursive: true });
      await rm(descriptor);
      await mkdir(descriptor);
    });
    await cache.verify(); // waits for background recovery
    expect(await readFile(packPath(temporary.directory, id))).toEqual(Buffer.from(pack.bytes));
  });

  test('index recovery does not restore chunks whose data is no longer on disk', async () => {
    await writeBoth();
    const cache = await whileClosed(async () => {
      await truncateAll(/^MANIFEST/, 0);
      await writeFile(packPath(temporary.directory, id), Buffer.alloc(pack.bytes.length));
    });
    expect((await cache.verify()).badChunks).toEqual([]);
    expect(cache.present(id)).toBeUndefined();
    await expectWhole(cache, other);
  });
});

test('retains all index entries written before a torn write at the end of the log', async () => {
  await writeBoth();
  await temporary.cache.packs.sync();
  const index = join(temporary.directory, 'index');
  await temporary.cache.packs.pin([id], 'the last thing written');
  // Simulate a power failure by copying the directory while the cache is open and truncating the end of the log.
  const copy = `${temporary.directory}/../${id.slice(0, 16)}-torn`;
  try {
    await mkdir(copy, { mode: 0o700 });
    for (const name of await readdir(temporary.directory, { recursive: true })) {
      const from = join(temporary.directory, name);
      if ((await stat(from)).isDirectory()) await mkdir(join(copy, name), { recursive: true });
      else await copyFile(from, join(copy, name));
    }
    const log = (await readdir(index)).find((name) => name.endsWith('.log')) ?? '';
    await truncate(join(copy, 'index', log), (await stat(join(index, log))).size - 3);
    const cache = await createDiskCache(deps, { directory: copy });
    expect(await cache.packs.pins()).toEqual(new Map());
    await expectWhole(cache.packs, pack);
    await expectWhole(cache.packs, other);
    await cache.close();
  } finally {
    await rm(copy, { recursive: true, force: true });
  }
});
