/**
 * Computes the hash of an image from its manifest. The main thread passes ranges to the hashing thread instead of
 * copying the data.
 */
import { read } from 'node:fs';
import { promisify } from 'node:util';
import { addChunk, chunkDigest, chunkLength, createChunkSet, digestEquals, digestOf } from '@quarry/content';
import type { ImageHash, Manifest, PackDescriptor, PackId, PackCache } from '@quarry/content';
import { createDescriptorCache, ImageError, imageSteps, cacheFailure } from '@quarry/image';
import type { HashPart, ImageHasher, ImageStep, StepPart } from '@quarry/image';
import type { Abortable, FileRange, Logger } from '@quarry/runtime';
import { SeederError } from '../seeder-error.ts';
import { chunksOfPart, type ChunkLocator, type LocatedChunks } from './locate-chunks.ts';

interface HashDeps {
  readonly cache: Pick<PackCache, 'findPack' | 'dropChunks'>;
  readonly logger: Logger;
  readonly locator: ChunkLocator;
  /** `hashManifest` always finishes or discards the hasher. */
  readonly hasher: ImageHasher;
}

interface HashOptions extends Abortable {
  /** Packs whose chunks all just arrived and were verified against their digests on receipt. */
  readonly freshPacks: ReadonlySet<PackId>;
  /** Reports progress as the number of additional image bytes hashed. */
  readonly onBytes: (bytes: number) => void;
  /** A zero-filled buffer that receives the first bytes of the image. */
  readonly head?: Uint8Array;
}

/** Maximum bytes per task on the hashing thread. Other images have to wait for the thread while a task runs. */
const BATCH_BYTES = 8 * 2 ** 20;
/**
 * Maximum bytes per batch that are held in memory rather than in files. The transfer layer only reuses buffers up to
 * this size.
 */
const BATCH_MEMORY_BYTES = 2 * 2 ** 20;
/**
 * Number of batches queued on the hashing thread while the next one is prepared, so that the thread never idles waiting
 * for a message.
 */
const MAX_BATCHES_IN_FLIGHT = 2;

/** A unit of input for the hashing thread, and the location of the chunk that it represents. */
interface Entry {
  readonly part: HashPart;
  readonly location?: { readonly descriptor: PackDescriptor; readonly chunk: number };
}

/**
 * Hashes the image described by a manifest. The caller must hold references to its packs. A hash is returned only if
 * every chunk matches its digest.
 * @throws SeederError SEEDER_BAD_OFFER if a pack contains an all-zero chunk
 * @throws ImageError IMAGE_CHUNK_BAD if cached chunks were corrupt, in which case they are removed from the cache;
 *   IMAGE_BAD_MANIFEST, IMAGE_UNKNOWN_LAYOUT, IMAGE_CACHE_FAILED, IMAGE_THREAD_FAILED; the locator's errors; the
 *   signal's reason
 */
export async function hashManifest(deps: HashDeps, manifest: Manifest, options: HashOptions): Promise<ImageHash> {
  const { locator, hasher } = deps;
  const { freshPacks, onBytes, head, signal } = options;
  const steps = imageSteps(manifest, createDescriptorCache(deps, manifest, { signal }));
  const uses = new Set<PromiseWithResolvers<void>>();
  const inFlight: (() => Promise<void>)[] = [];
  try {
    for await (const batch of batchesOf(steps, locator.needsMemory)) {
      signal.throwIfAborted();
      const use = Promise.withResolvers<void>();
      uses.add(use);
      const parts = batch.flatMap((step) => step.parts);
      const entries = entriesOf(batch, await locator.locate(parts, use.promise), freshPacks);
      if (head && batch[0]) await copyStart(entries, head.subarray(batch[0].offset));
      const { damaged } = await hasher.updateWithoutCopy(entries.map(({ part }) => part));
      const releaseBatch = (): void => {
        use.resolve();
        uses.delete(use);
      };
      damaged.then(releaseBatch, releaseBatch);
      inFlight.push(async () => {
        await rejectDamaged(deps, entries, await damaged, { signal });
        onBytes(batch.reduce((sum, { length }) => sum + length, 0));
      });
      if (inFlight.length > MAX_BATCHES_IN_FLIGHT) await inFlight.shift()?.();
    }
    for (const finishBatch of inFlight) await finishBatch();
    return await hasher.finish();
  } finally {
    await hasher.discard(); // the thread must stop reading before the files are closed
    for (const use of uses) use.resolve();
  }
}

/** Groups steps into batches, splitting long runs of zeros. */
async function* batchesOf(
  steps: AsyncIterable<ImageStep>,
  needsMemory: (part: StepPart) => boolean,
): AsyncGenerator<ImageStep[], void, undefined> {
  let batch: ImageStep[] = [];
  let totalBytes = 0;
  let memoryBytes = 0;
  for await (const step of steps) {
    const stepMemoryBytes = step.parts.filter(needsMemory).reduce((sum, { length }) => sum + length, 0);
    // Only a run of zeros can be longer than a batch.
    for (let at = 0; at < step.length; at += BATCH_BYTES) {
      const length = Math.min(BATCH_BYTES, step.length - at);
      if (totalBytes + length > BATCH_BYTES || memoryBytes + stepMemoryBytes > BATCH_MEMORY_BYTES) {
        yield batch;
        batch = [];
        totalBytes = 0;
        memoryBytes = 0;
      }
      batch.push({ ...step, offset: step.offset + at, length });
      totalBytes += length;
      memoryBytes += stepMemoryBytes;
    }
  }
  yield batch;
}

function entriesOf(batch: readonly ImageStep[], located: LocatedChunks, freshPacks: ReadonlySet<PackId>): Entry[] {
  const entryOf = (descriptor: PackDescriptor, chunk: number): Entry => {
    const { source, isVerified } = located.find(descriptor.id, chunk);
    const isChecked = !isVerified && !freshPacks.has(descriptor.id);
    const digest = isChecked ? Buffer.from(chunkDigest(descriptor, chunk)).toString('base64') : undefined;
    return { part: { source, digest, isChunk: true }, location: { descriptor, chunk } };
  };
  return batch.flatMap(({ parts, length }): Entry[] => {
    if (parts.length === 0) return [{ part: { zeros: length } }];
    return parts.flatMap((part) => chunksOfPart(part).map((chunk) => entryOf(part.descriptor, chunk)));
  });
}

/** Copies as much of the entries' data as fits into the zero-filled `target`. */
async function copyStart(entries: readonly Entry[], target: Uint8Array): Promise<void> {
  let rest = target;
  for (const { part } of entries) {
    if (rest.length === 0) return;
    if ('zeros' in part) {
      rest = rest.subarray(part.zeros);
      continue;
    }
    const { source } = part;
    const length = Math.min(source.length, rest.length);
    if ('fd' in source) await readUnlessDamaged(source, rest.subarray(0, length));
    else rest.set(source.subarray(0, length));
    rest = rest.subarray(length);
  }
}

async function readUnlessDamaged({ fd, position }: FileRange, target: Uint8Array): Promise<void> {
  try {
    await promisify(read)(fd, target, 0, target.length, position);
  } catch {
    // Ignore the error. The hashing thread reads the same range next and reports the bad sector, and the chunk is then
    // removed from the cache.
  }
}

function hasDigestOfZeros({ descriptor, chunk }: NonNullable<Entry['location']>): boolean {
  return digestEquals(chunkDigest(descriptor, chunk), digestOf(new Uint8Array(chunkLength(descriptor, chunk))));
}

/** Removes the corrupt chunks at these entry indexes from the cache, and throws if there are any. */
async function rejectDamaged(
  { cache, logger }: HashDeps,
  entries: readonly Entry[],
  indexes: readonly number[],
  { signal }: Abortable,
): Promise<void> {
  if (indexes.length === 0) return;
  const locations = indexes.flatMap((index) => entries[index]?.location ?? []);
  // A valid manifest stores zeros as runs, never as chunks. Reject the offer, because every later verification would
  // report an all-zero chunk as corrupt.
  if (locations.some(hasDigestOfZeros))
    throw new SeederError('SEEDER_BAD_OFFER', 'the offer contains a pack with an all-zero chunk');
  for (const [descriptor, group] of Map.groupBy(locations, (location) => location.descriptor)) {
    const chunks = group.map(({ chunk }) => chunk);
    logger.warn('found corrupt chunks in the cache', { pack: descriptor.id, chunks });
    const dropped = createChunkSet(descriptor.chunkCount);
    for (const chunk of chunks) addChunk(dropped, chunk);
    await cache.dropChunks(descriptor.id, dropped, { signal }).catch((error: unknown) => {
      throw cacheFailure('corrupt chunks were being deleted', error, signal);
    });
  }
  const message = `found ${indexes.length} corrupt chunks of the image in this seeder's cache and deleted them`;
  throw new ImageError('IMAGE_CHUNK_BAD', message, { canRetry: true });
}
