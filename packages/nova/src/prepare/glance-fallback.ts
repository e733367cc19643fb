/**
 * Glance as the last source of a raw image. The raw image of an uncompressed image has the chunks of Glance's file in
 * another order. So this host fills that file, and finds the chunks in its cache afterwards.
 */
import { chunksOf, fixed64k, NO_BYTES } from '@quarry/content';
import type { BytesBySource, FetchProgress, Manifest, OriginImage, PackWant, Swarm } from '@quarry/content';
import type { ProgressSource } from '@quarry/content';
import { findManifest, limitedOrigin, openImageFile, type ChunkCounts, type FetchListener } from '@quarry/download';
import type { GlanceImage, GlanceOrigin } from '@quarry/gateway';
import { bytesInRanges, chunksInImage, chunksInSets, findAbsentRanges, ImageError, selectRanges } from '@quarry/image';
import type { ChunkTest } from '@quarry/image';
import { errorCode, isCodedError, unlessAborted, type Abortable } from '@quarry/runtime';
import { fetchFromHosts } from './fetch-from-hosts.ts';
import type { PreparerDeps } from './preparer-deps.ts';
import { STEPS_PER_STALL } from './run-preparation.ts';

export interface GlanceFile {
  readonly image: GlanceImage;
  /** Reads the image with the caller's token. Undefined: the caller has requested another image. */
  readonly origin: GlanceOrigin | undefined;
  /** Whether other hosts may want the image at the same time. A seeder then reads it once for all, if it has room. */
  readonly isShared?: boolean;
  /** Selects the chunks that are read only if a fetch wants them. */
  readonly isSpared?: ChunkTest | undefined;
}

/**
 * Laws:
 * - The first fetch that finds no source gets all missing chunks of the file, also its tables. So neither a later fetch
 *   nor the ordinary download after a failure needs the store again.
 * - That read outlasts its fetch, because a store without ranges cannot continue it later. The disposal waits for it.
 * - A fetch rejects with IMAGE_CHUNKS_ABSENT or IMAGE_NO_SPACE before it reads Glance, if the read could not help.
 * - A seeder is asked for the chunks only if the image is shared, or if Glance's file cannot help.
 * - A store that keeps failing ends the fetch.
 * - `progress` has only the bytes from Glance. The file of the raw image counts those from hosts.
 */
export interface GlanceFallback extends AsyncDisposable, ProgressSource {
  readonly swarm: PreparerDeps['swarm'];
  /** Whether Glance has sent data. */
  hasRead(): boolean;
}

/** Maximum number of requests that fail with no data between them. */
const MAX_FAILURES = 6;
const NO_PROGRESS: FetchProgress = {
  wantedBytes: 0,
  fetchedBytes: 0,
  wireBytes: 0,
  bytesBySource: NO_BYTES,
  wireBytesBySource: NO_BYTES,
};

/** Only the signal ends a read of Glance early. */
export function openGlanceFallback(deps: PreparerDeps, file: GlanceFile, { signal }: Abortable): GlanceFallback {
  const { swarm, clock } = deps;
  let lastRead: Promise<unknown> = Promise.resolve();
  let originBytes = 0;

  const fetch: Swarm['fetch'] = async (wants, options = {}) => {
    const beganMs = clock.now();
    let progress = NO_PROGRESS;
    const onProgress = (next: FetchProgress): void => {
      progress = next;
      options.onProgress?.(next);
    };
    const report = await fetchFromHosts(deps, wants, { ...options, onProgress });
    if (report) return report;

    const before = progress;
    let countedBytes = 0;
    const onCounts: FetchListener['onCounts'] = (counts) => {
      originBytes += counts.bytesBySource.origin - countedBytes;
      countedBytes = counts.bytesBySource.origin;
      const bytesBySource = sumOf(before.bytesBySource, counts.bytesBySource);
      const wireBytesBySource = sumOf(before.wireBytesBySource, counts.wireBytesBySource);
      onProgress({ ...before, bytesBySource, wireBytesBySource });
    };
    const reading = lastRead.then(() => fillWithoutHosts(deps, file, wants, { onCounts, signal }));
    lastRead = reading.catch(() => {}); // the fetch gets the error, unless the preparation has failed already
    await unlessAborted(reading, options);
    return { ...progress, durationMs: clock.now() - beganMs };
  };
  return {
    swarm: { ...swarm, fetch },
    hasRead: () => originBytes > 0,
    progress: () => ({ peer: 0, seeder: 0, origin: originBytes, missingBytes: undefined }),
    async [Symbol.asyncDispose]() {
      await lastRead;
    },
  };
}

async function fillWithoutHosts(...args: Parameters<typeof fillFile>): Promise<void> {
  const [, { isShared }] = args;
  if (isShared && (await fillFromSeeder(...args))) return;
  try {
    await fillFile(...args);
  } catch (error) {
    const isUnread = isCodedError(error) && error.details.isUnread === true;
    if (isShared || !isUnread || !(await fillFromSeeder(...args))) throw error;
  }
}

/** Has a seeder get the image again, and make its raw image. Resolves to false if none does. */
async function fillFromSeeder(
  ...[deps, file, wants, { onCounts, signal }]: Parameters<typeof fillFile>
): Promise<boolean> {
  const { ref, imageBytes, hash } = file.image;
  const wait = { stallMs: STEPS_PER_STALL * deps.planMs, needsChunks: true, awaitsRawImage: true, signal };
  try {
    await deps.swarm.awaitSignature({ ref, imageBytes, hash }, wait);
  } catch (error) {
    if (errorCode(error) === 'SWARM_NOT_SIGNED') return false;
    throw error;
  }
  const onProgress = (progress: FetchProgress): void => onCounts?.({ ...progress, presentBytes: 0 });
  return (await fetchFromHosts(deps, wants, { onProgress, signal })) !== undefined;
}

/** A fetch repeats its requests for as long as their errors may pass. This origin ends that with one that cannot. */
function givingUp(origin: GlanceOrigin): GlanceOrigin {
  let failures = 0;
  return {
    ...origin,
    async *open(...args) {
      if (failures >= MAX_FAILURES)
        throw new ImageError('IMAGE_STALLED', `Glance has sent no data for ${failures} requests. Check its log`);
      try {
        for await (const bytes of origin.open(...args)) {
          failures = 0;
          yield bytes;
        }
      } catch (error) {
        if (isCodedError(error) && error.canRetry) failures += 1;
        throw error;
      }
    },
  };
}

async function fillFile(
  deps: PreparerDeps,
  { image, origin, isSpared }: GlanceFile,
  wants: readonly PackWant[],
  { onCounts, signal }: Abortable & Pick<FetchListener, 'onCounts'>,
): Promise<void> {
  if (!origin) throw absent(`only Glance has all of image ${image.ref}`);
  const found = await findManifest(deps, image, { searchMs: 0, signal });
  if (!found) throw absent('no host has its chunks, or the manifest of its file');
  const { manifest } = found;
  if (manifest.chunker.name !== fixed64k.name || !(await fetchFromHosts(deps, outsideOf(manifest, wants), { signal })))
    throw absent('no host has all of its raw image, and Glance has it only in a compressed or other form');

  const isWanted = chunksInSets(new Map(wants.map(({ pack, chunks }) => [pack, chunks])));
  const isRead: ChunkTest = (pack, chunk) => isWanted(pack, chunk) || !isSpared?.(pack, chunk);
  const ranges = selectRanges(manifest, isRead, findAbsentRanges(deps.cache, manifest));
  if (!(await deps.space.fitsOnDisk(bytesInRanges(ranges))))
    throw new ImageError('IMAGE_NO_SPACE', 'this host has no space for its chunks. Free some space', {
      canRetry: true,
    });
  const reader = limitedOrigin(givingUp(origin), deps.reads);
  const swarm = { ...deps.swarm, reportNoSource() {} };
  await using file = openImageFile({ ...deps, swarm }, found, { origin: { reader, image: originImageOf(image) } });
  // A store without ranges also sends the bytes between the chunks. Only the progress of the file includes them.
  const count = (counts: ChunkCounts): void =>
    onCounts?.({ ...counts, bytesBySource: { ...counts.bytesBySource, origin: file.progress().origin } });
  await file.fill(ranges, { onCounts: count, signal });
}

/** The wants with chunks that are no part of the file. */
function outsideOf(file: Manifest, wants: readonly PackWant[]): PackWant[] {
  const isInFile = chunksInImage(file);
  return wants.filter(({ pack, chunks }) => chunksOf(chunks).some((chunk) => !isInFile(pack, chunk)));
}

function originImageOf({ ref, imageBytes, hash, dedupScope }: GlanceImage): OriginImage {
  return { ref, name: ref, imageBytes, hash, dedupScope, format: undefined, version: hash.value };
}

function sumOf(a: BytesBySource, b: BytesBySource): BytesBySource {
  return { local: a.local + b.local, peer: a.peer + b.peer, seeder: a.seeder + b.seeder, origin: a.origin + b.origin };
}

function absent(reason: string): ImageError {
  return new ImageError('IMAGE_CHUNKS_ABSENT', reason, { details: { isUnread: true }, canRetry: true });
}
