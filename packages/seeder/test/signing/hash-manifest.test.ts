import { createHash } from 'node:crypto';
import { open, readdir } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { addChunk, createChunkSet, imageRef, publicScope } from '@quarry/content';
import type { Manifest, PackId, PackCache } from '@quarry/content';
import { createImageHasher, ingestImage } from '@quarry/image';
import * as fc from 'fast-check';
import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { streamOf } from '../../../image/test/support/streams.ts';
import { hashManifest } from '../../src/signing/hash-manifest.ts';
import { createHostFetch } from '../../src/signing/host-reads.ts';
import { createChunkLocator } from '../../src/signing/locate-chunks.ts';
import { createWaitBudget } from '../../src/signing/wait-budget.ts';
import { openDiskSeeder, type DiskSeeder } from '../test-seeder.ts';
import { CHUNK_BYTES, diskChunks } from './offering.ts';

interface Options {
  readonly onBytes?: (bytes: number) => void;
  readonly files?: PackCache['chunkFiles'];
}

const chunks = diskChunks(200, 1);
let seeder: DiskSeeder;
let images = 0;

beforeEach(async () => {
  seeder = await openDiskSeeder({});
  seeder.addHost();
});
afterEach(() => seeder.close());

/** Chunks an image on both the seeder and its host. */
async function ingest(bytes: Uint8Array): Promise<Manifest> {
  images += 1;
  const source = { ref: imageRef(`image-${images}`), dedupScope: publicScope };
  for (const host of seeder.hosts) await ingestImage(host, { ...source, bytes: streamOf(bytes) });
  return (await ingestImage(seeder, { ...source, bytes: streamOf(bytes) })).manifest;
}

describe.for([
  { where: 'on a worker thread', isThreaded: true },
  { where: 'on the main thread', isThreaded: false },
])('hashManifest $where', ({ isThreaded }) => {
  async function hash(manifest: Manifest, { onBytes = () => {}, files = seeder.cache.chunkFiles }: Options = {}) {
    const { cache, logger, compute } = seeder;
    const { signal } = new AbortController();
    const budget = createWaitBudget(publicScope);
    const fetchAbsent = createHostFetch(seeder, { signal, budget, awaitsSource: true, onBytes() {} });
    const sources = { cache, fetchAbsent, readForeign: () => expect.fail('no pack is in the origin') };
    const chunkFiles = isThreaded ? files : undefined;
    const locator = createChunkLocator({ ...sources, chunkFiles, pool: compute.blocks.openPool() }, { signal });
    const hasher = createImageHasher('sha256', isThreaded ? Infinity : 0);
    const options = { freshPacks: new Set<PackId>(), onBytes, signal };
    return (await hashManifest({ cache, logger, locator, hasher }, manifest, options)).value;
  }
  const sha256 = (bytes: Uint8Array): string => createHash('sha256').update(bytes).digest('hex');

  test("returns the image's hash for any mix of zero, cached and remote chunks", async () => {
    const [pack] = (await ingest(Buffer.concat(chunks))).packs as [PackId];
    const anyRun = fc.record({ first: fc.nat(199), count: fc.nat(150), isZeros: fc.boolean() });
    await fc.assert(
      fc.property(fc.array(anyRun, { maxLength: 5 }), fc.array(fc.nat(199)), async (runs, absent) => {
        await seeder.swarm.fetch([{ pack, chunks: seeder.hosts[0]?.cache.present(pack) ?? expect.fail('lost') }]);
        const parts = runs.flatMap(({ first, count, isZeros }) =>
          isZeros ? [Buffer.alloc(count * CHUNK_BYTES)] : chunks.slice(first, first + count),
        );
        const image = Buffer.concat([...chunks.slice(0, 1), ...parts]);
        const manifest = await ingest(image);
        const dropped = createChunkSet(chunks.length);
        for (const chunk of absent) addChunk(dropped, chunk);
        await seeder.cache.dropChunks(pack, dropped);
        let countedBytes = 0;
        expect(await hash(manifest, { onBytes: (bytes) => void (countedBytes += bytes) })).toBe(sha256(image));
        expect(countedBytes).toBe(image.length);
      }),
      { numRuns: 8 },
    );
  });

  test('returns the same hash if the cache cannot provide direct file access', async () => {
    const image = Buffer.concat(chunks);
    const files = { ...seeder.cache.chunkFiles, read: async () => false } as PackCache['chunkFiles'];
    expect(await hash(await ingest(image), { files })).toBe(sha256(image));
  });

  test('fails on a corrupt cached chunk, and fetches that chunk from a host on the next attempt', async () => {
    const image = Buffer.concat(chunks);
    const manifest = await ingest(image);
    const [pack] = manifest.packs as [PackId];
    const directory = join(dirname(seeder.directory), 'cache');
    const names = await readdir(directory, { recursive: true });
    const name = names.find((each) => each.endsWith(`${pack}.pack`)) ?? expect.fail('the pack has no file');
    await using file = await open(join(directory, name), 'r+');
    await file.write('damage', 150.5 * CHUNK_BYTES);
    await expect(hash(manifest)).rejects.toMatchObject({ code: 'IMAGE_CHUNK_BAD' });
    expect(seeder.logged('found corrupt chunks in the cache')).toEqual([{ pack, chunks: [150] }]);
    expect(await hash(manifest)).toBe(sha256(image));
  });
});
