import { hashedPiece, imageRef, ownPacksOf, pieceChunks, sharedPacksOf } from '@quarry/content';
import type { PackDescriptor } from '@quarry/content';
import * as fc from 'fast-check';
import { expect, test, vi } from 'vitest';
import { propertyRuns } from '../../../test/setup/property-runs.ts';
import { createCompute, ingestImage, removeImage } from '../src/index.ts';
import { diskImage, noise } from './support/any-image.ts';
import { GOLDEN_SCOPE, ingestPrivate, TENANT_SCOPE } from './support/private-images.ts';
import { readImage } from './support/read-image.ts';
import { streamOf } from './support/streams.ts';
import { createTestNode, ingestBytes } from './support/test-node.ts';

const CHUNK = 65_536;
const GOLDEN_CHUNKS = 12;
const golden = diskImage(GOLDEN_CHUNKS, 1);
const changes = noise(2 * CHUNK, 2);
const chunkOf = (image: Buffer, index: number): Buffer => image.subarray(index * CHUNK, (index + 1) * CHUNK);
const createNode = () => ({ ...createTestNode(), compute: createCompute({ maxThreads: 0 }) });

/** Creates a host that has the descriptors of a private image, but only those of its pieces that `hasPiece` selects. */
async function hostWithBase(bytes: Buffer, hasPiece: (piece: number) => boolean, scope = GOLDEN_SCOPE) {
  const [seeder, host] = [createNode(), createNode()];
  const base = await ingestPrivate(seeder, 'golden', bytes, { scope });
  await host.catalog.putManifest(base.manifest);
  await host.catalog.putRecord(base.record);
  for (const pack of base.manifest.packs) {
    const descriptor = (await seeder.cache.findPack(pack)) as PackDescriptor;
    await host.cache.addPack(descriptor);
    for (let piece = 0; piece < descriptor.pieceCount; piece += 1) {
      if (!hasPiece(piece)) continue;
      const { first, count } = pieceChunks(descriptor, piece);
      await host.cache.writePiece(hashedPiece(descriptor, piece, await seeder.cache.readChunks(pack, first, count)));
    }
  }
  return { host, base };
}

test('stores only the changed blocks and caches every borrowed chunk, whichever chunks the host had before', async () => {
  const anyChunk = fc.oneof(fc.nat(GOLDEN_CHUNKS - 1), fc.constantFrom('changed' as const, 'zeros' as const));
  const anyCase = fc.record({
    layout: fc.array(anyChunk, { maxLength: 16 }),
    cachedPieces: fc.subarray([0, 1, 2]),
    scope: fc.constantFrom(GOLDEN_SCOPE, TENANT_SCOPE),
  });
  const repeated = { layout: [1, 2, 2, 1, 7, 5, 'changed' as const, 6, 11, 0], scope: GOLDEN_SCOPE };
  await fc.assert(
    fc.property(anyCase, async ({ layout, cachedPieces, scope }) => {
      const { host, base } = await hostWithBase(golden, (piece) => cachedPieces.includes(piece), scope);
      const chunks = [0, ...layout].map((kind, index) => {
        if (kind === 'zeros') return Buffer.alloc(CHUNK);
        return kind === 'changed' ? noise(CHUNK, 100 + index) : chunkOf(golden, kind);
      });
      const bytes = Buffer.concat(chunks);

      const { manifest, report } = await ingestPrivate(host, 'snapshot', bytes, { base });

      expect(report.newBytes).toBe(CHUNK * layout.filter((kind) => kind === 'changed').length);
      expect(manifest.privateBase).toEqual({ key: base.key, packs: new Set(base.manifest.packs) });
      expect((await readImage(host, manifest)).equals(bytes)).toBe(true);
    }),
    {
      numRuns: propertyRuns(20),
      examples: [[{ ...repeated, cachedPieces: [] }], [{ ...repeated, cachedPieces: [1] }]],
    },
  );
});

test('records no base image if the snapshot shares no chunks with it', async () => {
  const { host, base } = await hostWithBase(golden, () => true);
  const { manifest } = await ingestPrivate(host, 'snapshot', diskImage(3, 9), { base });
  expect(manifest.privateBase).toBeUndefined();
});

test.for([GOLDEN_SCOPE, TENANT_SCOPE])('never borrows from another private image in %s', async (scope) => {
  const { host, base } = await hostWithBase(golden, () => true);
  const other = await ingestPrivate(host, 'other', Buffer.concat([diskImage(1, 7), changes]), { scope });

  const { manifest, report } = await ingestPrivate(host, 'snapshot', Buffer.concat([golden, changes]), { base });

  expect(report.newBytes).toBe(changes.length);
  expect(manifest.packs.filter((pack) => other.manifest.packs.includes(pack))).toEqual([]);
});

test('borrows from its base image even if another private image has the same data', async () => {
  const { host, base: twin } = await hostWithBase(golden, () => true);
  const base = await ingestPrivate(host, 'own', golden);
  const { manifest } = await ingestPrivate(host, 'snapshot', golden, { base });
  expect(manifest.privateBase?.key).toEqual(base.key);
  expect(manifest.packs.filter((pack) => twin.manifest.packs.includes(pack))).toEqual([]);
});

test('borrows nothing from a cached private image unless it is given as the base image', async () => {
  const { host } = await hostWithBase(golden, () => true, TENANT_SCOPE);
  const { manifest, report } = await ingestPrivate(host, 'snapshot', golden);
  expect([report.newBytes, manifest.privateBase]).toEqual([golden.length, undefined]);
});

test('does not borrow packs that the base image has itself borrowed', async () => {
  const { host, base: ancestor } = await hostWithBase(golden, () => true, TENANT_SCOPE);
  const bytes = Buffer.concat([golden, changes]);
  const base = await ingestPrivate(host, 'parent', bytes, { base: ancestor });

  const { manifest, report } = await ingestPrivate(host, 'snapshot', bytes, { base });

  expect(report.newBytes).toBe(golden.length);
  expect(sharedPacksOf(manifest)).toEqual(ownPacksOf(base.manifest));
  expect(manifest.packs.filter((pack) => ancestor.manifest.packs.includes(pack))).toEqual([]);
});

test("uses the base image's public packs without marking them as borrowed", async () => {
  const host = createNode();
  await ingestBytes(host, new Uint8Array(golden));
  const bytes = Buffer.concat([golden, changes]);
  const base = await ingestPrivate(host, 'golden', bytes, { scope: GOLDEN_SCOPE });

  const { manifest, report } = await ingestPrivate(host, 'snapshot', bytes, { base });

  expect([report.newBytes, manifest.packs.length]).toEqual([0, 2]);
  expect(manifest.privateBase?.packs).toEqual(new Set(ownPacksOf(base.manifest)));
});

test('keeps borrowed chunks after the base image is deleted, until the last snapshot is deleted', async () => {
  const { host, base } = await hostWithBase(golden, () => true);
  const bytes = Buffer.concat([golden, changes]);
  const first = await ingestPrivate(host, 'first', bytes, { base });
  const second = await ingestPrivate(host, 'second', bytes, { base });

  for (const { key } of [base, first]) await removeImage(host, key.ref);
  expect((await readImage(host, second.manifest)).equals(bytes)).toBe(true);

  await removeImage(host, second.key.ref);
  expect([...host.cache.inventory()]).toEqual([]);
});

test.for([
  { isCached: true, when: 'after a lookup', method: 'findPack' },
  { isCached: false, when: 'after a lookup', method: 'findPack' },
  { isCached: false, when: 'after some of its chunks are written', method: 'writePiece' },
  { isCached: true, when: 'before publishing', method: 'sync' },
  { isCached: false, when: 'before publishing', method: 'sync' },
] as const)(
  'publishes a readable snapshot if the base image is deleted $when (cached: $isCached)',
  async ({ isCached, method }) => {
    const bytes = diskImage(80, 3); // more than one batch
    const { host, base } = await hostWithBase(bytes, () => isCached);
    const original = host.cache[method].bind(host.cache) as (...args: unknown[]) => Promise<never>;
    vi.spyOn(host.cache, method).mockImplementationOnce(async (...args: unknown[]) => {
      const result = await original(...args);
      await removeImage(host, base.key.ref);
      return result;
    });

    const source = { ref: imageRef('snapshot'), dedupScope: TENANT_SCOPE };
    const upload = streamOf(new Uint8Array(bytes), [16 * CHUNK]);
    const { manifest, report } = await ingestImage(host, { ...source, bytes: upload }, { base });

    expect(await host.catalog.findRecords(base.key.ref)).toEqual([]);
    if (method !== 'findPack') expect(manifest.privateBase?.packs).toEqual(new Set(base.manifest.packs));
    expect(report.newBytes > 0).toBe(method !== 'sync');
    expect((await readImage(host, manifest)).equals(bytes)).toBe(true);
  },
);
