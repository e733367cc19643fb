// A private image's manifest grants access to that image only, and a descriptor with guessed digests reveals nothing.
import { createHash } from 'node:crypto';
import { addChunk, chunkNeeds, countChunks, createChunkSet, createPackDescriptor, digestOf } from '@quarry/content';
import {
  dedupScope,
  fullChunkSet,
  imageRef,
  packSalt,
  publicScope,
  signImageRecord,
  verifyPiece,
} from '@quarry/content';
import type { Manifest, PackDescriptor } from '@quarry/content';
import { ingestImage } from '@quarry/image';
import type { ImageSource } from '@quarry/image';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { propertyRuns } from '../../../test/setup/property-runs.ts';
import { diskImage } from '../../image/test/support/any-image.ts';
import { createFetchNode } from '../../image/test/support/fetch-node.ts';
import { readImage } from '../../image/test/support/read-image.ts';
import { streamOf } from '../../image/test/support/streams.ts';
import { createTestNode } from '../../image/test/support/test-node.ts';
import type { TestNode } from '../../image/test/support/test-node.ts';
import { copyLocal } from '../src/file/copy-local.ts';
import { planFetch, type PackCopies } from '../src/file/plan-fetch.ts';
import { fillImage } from './support/fill-image.ts';

const CHUNK = 65536;
const project = dedupScope('project:a');
const blocks = Array.from({ length: 12 }, (_, seed) => diskImage(1, seed));
const diskOf = (numbers: readonly number[]): Buffer => Buffer.concat(numbers.map((at) => blocks[at] as Buffer));
const hashOf = (numbers: readonly number[]) =>
  ({ algorithm: 'sha512', value: createHash('sha512').update(diskOf(numbers)).digest('hex') }) as const;
const anyDisk = fc.array(fc.nat(blocks.length - 1), { minLength: 1, maxLength: 6 });

const ingest = (node: TestNode, name: string, numbers: readonly number[], more: Partial<ImageSource> = {}) =>
  ingestImage(node, { ref: imageRef(name), dedupScope: project, bytes: streamOf(diskOf(numbers)), ...more });

async function descriptorsOf({ cache }: TestNode, { packs }: Manifest): Promise<PackDescriptor[]> {
  return (await Promise.all(packs.map((pack) => cache.findPack(pack)))) as PackDescriptor[];
}

/** Returns the number of the pack's chunks that the node would copy from its own cache. */
async function copiedBy(node: TestNode, descriptor: PackDescriptor): Promise<number> {
  const needs = new Map([[descriptor.id, fullChunkSet(descriptor.chunkCount)]]);
  return (await planFetch(node, needs, () => descriptor)).copies.flatMap(({ copies }) => copies).length;
}

test("a manifest's secrets grant access only to that image's chunks, regardless of what the host stored earlier", async () => {
  const anyIngest = fc.record({ name: fc.constantFrom('a', 'b', 'c'), disk: anyDisk, isHashed: fc.boolean() });
  const property = fc.property(anyDisk, fc.array(anyIngest, { maxLength: 5 }), async (baseImage, ingests) => {
    const node = createTestNode();
    await ingest(node, 'baseImage', baseImage, { dedupScope: publicScope });
    for (const { name, disk, isHashed } of ingests) {
      const { manifest } = await ingest(node, name, disk, { expectedHash: isHashed ? hashOf(disk) : undefined });
      const descriptors = new Map((await descriptorsOf(node, manifest)).map((one) => [one.id, one]));
      const needs = [...chunkNeeds(manifest, (pack) => descriptors.get(pack) as PackDescriptor)];
      const opened = needs.filter(([pack]) => manifest.secrets.has(pack)).map(([, chunks]) => chunks);
      for (const chunks of opened) expect(countChunks(chunks)).toBe(chunks.chunkCount);
      // Chunks of the public base image are not stored again.
      expect(opened.reduce((sum, { chunkCount }) => sum + chunkCount, 0)).toBe(
        new Set(disk).difference(new Set(baseImage)).size,
      );
      expect((await readImage(node, manifest)).equals(diskOf(disk))).toBe(true);
    }
  });
  await fc.assert(property, { numRuns: propertyRuns(20) });
});

test('copies chunks from a private image only for a pack whose author also has that image', async () => {
  const property = fc.property(anyDisk, anyDisk, async (first, second) => {
    const [victim, attacker] = [createTestNode(), createTestNode()];
    await ingest(victim, 'first', first);
    const [guessed] = await descriptorsOf(attacker, (await ingest(attacker, 'second', second)).manifest);
    expect(await copiedBy(victim, guessed as PackDescriptor)).toBe(0);
  });
  await fc.assert(property, { numRuns: propertyRuns(10) });
});

test("a reader cannot use an image's salt or secret to probe the contents of a related image", async () => {
  const victim = createTestNode();
  await ingest(victim, 'secret', [0, 1, 2]);
  const [shared] = (await descriptorsOf(victim, (await ingest(victim, 'shared', [0, 3])).manifest)) as [PackDescriptor];
  const digests = Buffer.concat([1, 2, 3].map((at) => digestOf(diskOf([at]))));
  const guess = (salt: Uint8Array | undefined) =>
    copiedBy(victim, createPackDescriptor({ dedupScope: project, digests, lengths: [CHUNK, CHUNK, CHUNK], salt }));
  expect(await guess(shared.salt)).toBe(0);
  // Only block 3 matches, and the reader already has access to it.
  expect(await guess(packSalt(new Uint8Array(32), digests, [shared.secret as Uint8Array]))).toBe(1);
});

test('downloading a snapshot of a private image reuses the chunks that the host has cached for that image', async () => {
  const shelver = createTestNode();
  const other = createFetchNode(shelver, [shelver]);
  const fetch = async (name: string, disk: readonly number[]) => {
    await ingest(shelver, name, disk, { hash: 'sha512' });
    const { report, manifest } = await fillImage(other, imageRef(name));
    expect((await readImage(other, manifest)).equals(diskOf(disk))).toBe(true);
    return report.bytesBySource.local / CHUNK;
  };
  expect(await fetch('baseImage', [0, 1, 2, 3])).toBe(0);
  await ingest(shelver, 'backup', [0, 1, 2, 4, 5]); // the other host never downloads this image
  expect(await fetch('snapshot', [0, 1, 2, 4, 5, 6])).toBe(3);
});

test('ingesting an image again yields the same packs, even after related images were added', async () => {
  const node = createTestNode();
  const { manifest } = await ingest(node, 'first', [0, 1, 2]);
  for (const disk of [[0, 1, 2], [0, 1, 2, 3], [2]]) {
    expect((await ingest(node, `other-${disk.length}`, disk)).manifest.packs).not.toEqual(manifest.packs);
    expect((await ingest(node, 'first', [0, 1, 2])).manifest).toEqual(manifest);
  }
});

test('a seeder that ingests a snapshot reuses the packs of its replica, but not packs listed by a forged record', async () => {
  const shelver = createTestNode();
  const seeder = createFetchNode(shelver, [shelver]);
  const [disk, other] = [[0, 1, 2] as const, [0, 3] as const];
  const uploaded = await ingest(shelver, 'snapshot', disk, { hash: 'sha512' });
  await fillImage(seeder, uploaded.record);
  const read = await ingest(seeder, 'snapshot', disk, { expectedHash: hashOf(disk) });
  expect([read.manifest.id, read.report.newBytes]).toEqual([uploaded.manifest.id, 0]);

  const claims = { ...uploaded.record, ref: imageRef('other'), hash: hashOf(other) };
  await seeder.catalog.putRecord(await signImageRecord(claims, shelver.signer));
  const { manifest } = await ingest(seeder, 'other', other, { expectedHash: hashOf(other) });
  expect(manifest.packs).not.toContain(uploaded.manifest.packs[0]);
});

test('a descriptor with incorrect chunk lengths does not cause the host to delete the chunks it refers to', async () => {
  const node = createTestNode();
  const { manifest } = await ingest(node, 'baseImage', [0, 1], { dedupScope: publicScope });
  const digests = Buffer.concat([0, 1].map((at) => digestOf(diskOf([at]))));
  for (const lengths of [
    [CHUNK - 1, CHUNK],
    [CHUNK + 1, CHUNK - 1],
  ]) {
    const forged = createPackDescriptor({
      dedupScope: project,
      digests,
      lengths,
      salt: packSalt(digests, digests, []),
    });
    const { copies } = await planFetch(node, new Map([[forged.id, fullChunkSet(2)]]), () => forged);
    await node.cache.addPack(forged);
    expect(await copyLocal(node, forged, copies[0] as PackCopies)).toContain(1);
    expect((await readImage(node, manifest)).equals(diskOf([0, 1]))).toBe(true);
    await node.cache.discard([forged.id]);
  }
});

test('copyLocal returns the chunks that were evicted after planning, and still copies the adjacent ones', async () => {
  const [seeder, node] = [createTestNode(), createTestNode()];
  const shared = { dedupScope: publicScope };
  const [baseImage] = await descriptorsOf(node, (await ingest(node, 'baseImage', [0, 1, 2], shared)).manifest);
  const [pack] = await descriptorsOf(seeder, (await ingest(seeder, 'snapshot', [3, 0, 1, 2], shared)).manifest);
  if (!baseImage || !pack) throw new Error('an image has no pack');
  const { copies } = await planFetch(node, new Map([[pack.id, fullChunkSet(4)]]), () => pack);
  await node.cache.addPack(pack);
  const evicted = createChunkSet(3);
  addChunk(evicted, 1);
  await node.cache.dropChunks(baseImage.id, evicted);
  expect(await copyLocal(node, pack, copies[0] as PackCopies)).toEqual([2]);
  for (const [chunk, block] of [
    [1, 0],
    [3, 2],
  ] as const)
    expect(diskOf([block]).equals(await node.cache.readChunks(pack.id, chunk, 1))).toBe(true);
});

test('a host that ingests an image again does not mistake a forged pack with a copied salt for its own', async () => {
  const node = createTestNode();
  const { manifest } = await ingest(node, 'image', [0, 1]);
  const [{ salt }] = (await descriptorsOf(node, manifest)) as [PackDescriptor];
  await node.cache.discard(manifest.packs);
  const digests = Buffer.concat([1, 0].map((at) => digestOf(diskOf([at]))));
  const forged = createPackDescriptor({ dedupScope: project, digests, lengths: [CHUNK, CHUNK], salt });
  await node.cache.addPack(forged);
  await node.cache.writePiece(verifyPiece(forged, 0, 0b11, diskOf([1, 0])));
  const again = await ingest(node, 'image', [0, 1]);
  expect((await readImage(node, again.manifest)).equals(diskOf([0, 1]))).toBe(true);
});

test('copies chunks from a private base image regardless of how many similar snapshots the seeder has', async () => {
  const seeder = createTestNode();
  const host = createFetchNode(seeder, [seeder]);
  const { record } = await ingest(seeder, 'baseImage', [0, 1, 2], { hash: 'sha512' });
  await fillImage(host, record);
  for (let i = 0; i < 30; i += 1) await ingest(seeder, `sibling-${i}`, [0, 1, 2, 3]);
  const [pack] = await descriptorsOf(seeder, (await ingest(seeder, 'snapshot', [0, 1, 2, 3, 4])).manifest);
  expect(await copiedBy(host, pack as PackDescriptor)).toBe(3);
});
