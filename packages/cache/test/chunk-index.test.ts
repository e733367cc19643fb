import { dedupScope, publicScope } from '@quarry/content';
import type { DedupScope } from '@quarry/content';
import { digestsOf, samplePack } from '@quarry/content/conformance';
import type { SamplePack } from '@quarry/content/conformance';
import { silentLogger } from '@quarry/runtime';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { createChunkIndex } from '../src/chunk-index.ts';
import type { ChunkIndex } from '../src/chunk-index.ts';
import { chunkKeys, unindexedKey, unindexedPrefix } from '../src/database-keys.ts';
import { openDatabase } from '../src/database.ts';
import type { Database } from '../src/database.ts';
import { createPackTable } from '../src/pack-table.ts';
import type { PackTable } from '../src/pack-table.ts';
import { createPresentChunks } from '../src/present-chunks.ts';
import { temporaryCache } from './temporary-cache.ts';
import type { TemporaryCache } from './temporary-cache.ts';

// The chunk index is only a hint. These tests insert invalid entries and check that the cache detects them.

let temporary: TemporaryCache;
beforeEach(async () => {
  temporary = await temporaryCache();
});
afterEach(() => temporary.dispose());

async function addWhole(pack: SamplePack): Promise<void> {
  await temporary.cache.packs.addPack(pack.descriptor);
  for (const piece of pack.pieces()) await temporary.cache.packs.writePiece(piece);
}

/** Modifies the index while the cache is closed. */
async function whileClosed(work: (database: Database) => Promise<void>): Promise<void> {
  await temporary.cache.close();
  const sizes = { cacheBytes: 2 ** 20, writeBufferBytes: 2 ** 20 };
  const database = await openDatabase(`${temporary.directory}/index`, { ...sizes, logger: silentLogger });
  await work(database);
  await database.close();
  await temporary.reopen();
}

/** Modifies a chunk's index entry, or stores it under the key of another dedup scope. */
async function corruptEntry(
  digest: Uint8Array,
  change: (entry: Uint8Array) => Uint8Array,
  options: { readonly from: DedupScope; readonly to: DedupScope } = { from: publicScope, to: publicScope },
): Promise<void> {
  const [from = Buffer.of(), to = Buffer.of()] = [options.from, options.to].flatMap((each) => chunkKeys(each, digest));
  await whileClosed(async (database) => {
    const entry = (await database.find(from)) ?? Buffer.of();
    expect(entry).toHaveLength(10);
    await database.write([{ key: to, value: change(new Uint8Array(entry)) }], { isDurable: true });
  });
}

const withByte = (at: number, value: number) => (entry: Uint8Array) => entry.with(at, value);
const pack = samplePack({ seed: 1 });
const find = (digests: Uint8Array, scopes: readonly DedupScope[] = [publicScope]): Promise<readonly unknown[]> =>
  temporary.cache.packs.findChunks(digests, { scopes, allowAbsent: true });

test.for([
  ['a different chunk of the same pack', withByte(5, 3)],
  ['a chunk number beyond the end of the pack', withByte(4, 15)],
  ['a different pack', withByte(3, 2)],
  ['a pack that does not exist', withByte(3, 77)],
  ['the correct location with a bad checksum', withByte(9, 0x55)],
  ['a truncated location', (entry: Uint8Array) => entry.subarray(0, 9)],
  ['no location', () => new Uint8Array(0)],
] as const)('ignores an index entry that points to %s', async ([, change]) => {
  await addWhole(pack);
  await addWhole(samplePack({ seed: 2 }));
  await corruptEntry(digestsOf(pack, [0]), change);
  expect(await find(digestsOf(pack, [0, 1]))).toEqual([undefined, { pack: pack.descriptor.id, chunk: 1 }]);
});

test('ignores an index entry that points to a pack in another dedup scope', async () => {
  await addWhole(pack);
  const red = dedupScope('project:red');
  await corruptEntry(digestsOf(pack, [0]), (entry) => entry, { from: publicScope, to: red });
  expect(await find(digestsOf(pack, [0]), [red])).toEqual([undefined]);
});

test('does not match a different digest that has the same prefix', async () => {
  await addWhole(pack);
  const similar = new Uint8Array(digestsOf(pack, [0])).with(31, 0x77);
  expect(await find(similar)).toEqual([undefined]);
});

test('finds the valid location in an entry that lists invalid ones first', async () => {
  await addWhole(pack);
  const wrongFirst = (entry: Uint8Array): Uint8Array =>
    Buffer.concat([withByte(3, 77)(entry), withByte(5, 3)(entry), entry]);
  await corruptEntry(digestsOf(pack, [0]), wrongFirst);
  expect(await find(digestsOf(pack, [0]))).toEqual([{ pack: pack.descriptor.id, chunk: 0 }]);
});

test('finds every concurrently added pack by the chunks that the packs share', async () => {
  const shared = Array.from({ length: 5 }, (_, i) => pack.chunk(i));
  const packs = Array.from({ length: 8 }, (_, i) => samplePack({ seed: 10 + i, shared }));
  await Promise.all(packs.map(({ descriptor }) => temporary.cache.packs.addPack(descriptor)));
  for (const each of packs) {
    await temporary.cache.packs.writePiece(each.piece(0));
    expect(await find(digestsOf(pack, [2]))).toEqual([{ pack: each.descriptor.id, chunk: 2 }]);
    await temporary.cache.packs.dropChunks(each.descriptor.id, { chunkCount: 16, bits: Uint8Array.of(0xff, 0) });
  }
});

test('indexes at startup the packs that a crashed process left unindexed', async () => {
  await addWhole(pack);
  const waiting = unindexedKey(pack.descriptor.id);
  const entries = chunkKeys(publicScope, digestsOf(pack, [0, 1]));
  await whileClosed(async (database) => {
    expect(await database.find(waiting)).toBeUndefined();
    const gone = entries.map((key) => ({ key, value: undefined }));
    const unknown = unindexedKey(samplePack({ seed: 2 }).descriptor.id);
    const marks = [waiting, unknown].map((key) => ({ key, value: new Uint8Array(0) }));
    await database.write([...gone, ...marks], { isDurable: true });
  });
  const ids = [0, 1].map((chunk) => ({ pack: pack.descriptor.id, chunk }));
  expect(await find(digestsOf(pack, [0, 1]))).toEqual(ids);
  await whileClosed(async (database) => {
    for await (const entry of database.scan(unindexedPrefix)) expect(entry).toBeUndefined();
  });
});

/** Creates a standalone chunk index in which `change` overrides some database methods. */
async function ownIndex(change: (database: Database) => Partial<Database>): Promise<{
  readonly index: ChunkIndex;
  readonly database: Database;
  readonly known: PackTable;
  readonly warnings: readonly string[];
}> {
  const sizes = { cacheBytes: 2 ** 20, writeBufferBytes: 2 ** 20 };
  const database = await openDatabase(`${temporary.directory}/other-index`, { ...sizes, logger: silentLogger });
  const known = createPackTable({ wallMs: () => 0, onTouch: () => {}, isProtected: () => false });
  const warnings: string[] = [];
  const index = createChunkIndex({
    database: { ...database, ...change(database) },
    findByNumber: (number) => known.findByNumber(number),
    countIn: (each) => known.countIn(each),
    exclusively: (work) => work(),
    logger: { ...silentLogger, warn: (message) => void warnings.push(message) },
  });
  return { index, database, known, warnings };
}

test('logs a failed index update and leaves it for the next startup', async () => {
  const write = (): Promise<void> => Promise.reject(new Error('no space'));
  const { index, database, known, warnings } = await ownIndex(() => ({ write }));
  const { descriptor } = pack;
  const added = known.reserve(descriptor.id, descriptor, createPresentChunks(descriptor.chunkCount));
  known.publish(added);
  await index.add(added, descriptor);
  const options = { scopes: [publicScope], allowAbsent: true };
  expect(await index.find(digestsOf(pack, [0]), options)).toEqual([undefined]);
  expect(warnings).toEqual(['could not index some chunks of a pack; they will be indexed at the next startup']);
  await database.close();
});

test('looks for cached chunks without waiting for the indexing of an empty pack', async () => {
  const mayWrite = Promise.withResolvers<void>();
  const { index, database, known } = await ownIndex((real) => ({
    write: (...args) => mayWrite.promise.then(() => real.write(...args)),
  }));
  const { descriptor } = pack;
  const added = known.reserve(descriptor.id, descriptor, createPresentChunks(descriptor.chunkCount));
  known.publish(added);
  await index.add(added, descriptor);
  const find = (allowAbsent: boolean) => index.find(digestsOf(pack, [0]), { scopes: [publicScope], allowAbsent });
  const anywhere = find(true);
  expect(await find(false)).toEqual([undefined]);
  mayWrite.resolve();
  expect(await anywhere).toEqual([{ pack: descriptor.id, chunk: 0 }]);
  await database.close();
});

test('reads the index only if it could refer to another pack in the same dedup scope', async () => {
  let reads = 0;
  const { index, database, known } = await ownIndex((real) => ({
    findMany: (keys) => {
      reads += 1;
      return real.findMany(keys);
    },
  }));
  const { descriptor } = pack;
  const digests = digestsOf(pack, [0]);
  const request = async (each: DedupScope): Promise<unknown> =>
    (await index.find(digests, { scopes: [each], allowAbsent: true }))[0];
  expect(await request(publicScope)).toBeUndefined();
  const first = known.reserve(descriptor.id, descriptor, createPresentChunks(descriptor.chunkCount));
  await index.add(first, descriptor);
  known.publish(first);
  expect(await request(dedupScope('project:another'))).toBeUndefined();
  expect(reads).toBe(0);
  expect(await request(publicScope)).toEqual({ pack: descriptor.id, chunk: 0 });
  expect(reads).toBe(1);
  // The second pack contains the same chunk, and must not overwrite the first pack's location.
  const twin = samplePack({ seed: 1, chunkCount: 1 });
  const second = known.reserve(twin.descriptor.id, twin.descriptor, createPresentChunks(1));
  await index.add(second, twin.descriptor);
  known.publish(second);
  await index.settled();
  expect(reads).toBe(2);
  known.remove(second);
  expect(await request(publicScope)).toEqual({ pack: descriptor.id, chunk: 0 });
  known.remove(first);
  reads = 0;
  expect(await request(publicScope)).toBeUndefined();
  expect(reads).toBe(0);
  await database.close();
});
