// Packs that other images still need must survive the deletion of the image file that they were downloaded into.
import { mkdtemp, readdir, rename, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createManifestBuilder, fixed64k, publicScope } from '@quarry/content';
import type { Manifest } from '@quarry/content';
import { samplePack, sampleRecord } from '@quarry/content/conformance';
import type { SamplePack } from '@quarry/content/conformance';
import { afterEach, beforeEach, expect, onTestFinished, test } from 'vitest';
import { sampleImage } from './sample-image.ts';
import { temporaryCache } from './temporary-cache.ts';
import type { TemporaryCache } from './temporary-cache.ts';

const shared = samplePack({ seed: 1, chunkCount: 20 });
const other = samplePack({ seed: 2, chunkCount: 20 });
const sharedId = shared.descriptor.id;
const otherId = other.descriptor.id;

let subject: TemporaryCache;
beforeEach(async () => {
  subject = await temporaryCache();
});
afterEach(() => subject.dispose());

/** Publishes an image that consists of the first chunk of each pack. */
async function publish(ref: string, packs: readonly SamplePack[]): Promise<Manifest> {
  const builder = createManifestBuilder({ dedupScope: publicScope, chunker: fixed64k });
  for (const { descriptor } of packs) builder.addChunk(descriptor.id, 0, fixed64k.maxBytes);
  const manifest = builder.build();
  await subject.cache.images.putManifest(manifest);
  await subject.cache.images.putRecord({ ...sampleRecord({ ref }), manifest: manifest.id });
  return manifest;
}

/** Creates a base file that stores both packs. On most machines it is on a different file system than the cache. */
async function placeBaseFile() {
  const { packs } = subject.cache;
  const directory = await mkdtemp(join(tmpdir(), 'quarry-base-'));
  onTestFinished(() => rm(directory, { recursive: true }));
  const { id: name } = await publish('base', [shared, other]);
  const image = { ...sampleImage(name, [shared, other]), directory };
  await packs.beginImage(image);
  for (const pack of [shared, other]) for (const piece of pack.pieces()) await packs.writePiece(piece);
  const path = join(directory, 'base');
  await rename(await packs.linkImage(image), path);
  return { name, directory, path };
}

async function expectOnlyShared(directory: string): Promise<void> {
  const { packs } = await subject.reopen();
  expect(Buffer.compare(await packs.readChunks(sharedId, 0, 20), shared.bytes)).toBe(0);
  expect(packs.usage()).toMatchObject({ packs: 1, cachedBytes: shared.bytes.length });
  expect((await readdir(directory)).filter((name) => name.endsWith('.image'))).toEqual([]);
}

test.for(['weakly pinned', 'used'])("a %s pack survives the deletion of a discarded image's file", async (need) => {
  const { packs } = subject.cache;
  const { name, directory } = await placeBaseFile();
  if (need === 'weakly pinned') await packs.pin([sharedId], 'shelve', { isWeak: true });
  await packs.discard([], { images: [name], isUsed: (pack) => need === 'used' && pack === sharedId });
  await expectOnlyShared(directory);
});

test.for(['weakly pinned', 'used'])(
  'a %s pack is copied out of a base file only after Nova deletes that file',
  async (need) => {
    const { packs } = subject.cache;
    const { directory, path } = await placeBaseFile();
    if (need === 'weakly pinned') await packs.pin([sharedId], 'shelve', { isWeak: true });
    else await publish('snapshot', [shared]);
    await packs.evict(Infinity);
    expect(packs.usage()).toMatchObject({ packs: 2, cachedBytes: 0 });
    await rm(path);
    await packs.evict(0, { only: new Set([otherId]) });
    await expectOnlyShared(directory);
  },
);
