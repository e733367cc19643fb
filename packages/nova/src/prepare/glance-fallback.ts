/**
 * Uses Glance as the source of last resort for a raw image. The raw image of an uncompressed image consists of the same
 * chunks as Glance's file, in a different order. This host can therefore download Glance's file and then find the raw
 * image's chunks in its cache.
 */
import { chunksOf, fixed64k, NO_BYTES, originImageOf } from '@quarry/content';
import type { BytesBySource, FetchProgress, Manifest, PackWant, Swarm } from '@quarry/content';
import type { ProgressSource, SignatureWait } from '@quarry/content';
import { findManifest, limitedOrigin, openImageFile, type FetchByteCounts, type FetchListener } from '@quarry/download';
import type { GlanceImage, GlanceOrigin } from '@quarry/gateway';
import { bytesInRanges, chunksInImage, chunksInSets, findAbsentRanges, ImageError, selectRanges } from '@quarry/image';
import type { ChunkTest } from '@quarry/image';
import { errorCode, isCodedError, unlessAborted, type Abortable } from '@quarry/runtime';
import { fetchFromHosts } from './fetch-from-hosts.ts';
import type { PreparerDeps } from './preparer-deps.ts';
import { STEPS_PER_STALL } from './run-preparation.ts';

export interface GlanceFile {
  readonly image: GlanceImage;
  /** Reads the image with the caller's token. Undefined if the caller requested a different image. */
  readonly origin: GlanceOrigin | undefined;
  /** Whether the image is the snapshot of an unshelve, rather than the image of a base file. */
  readonly isUnshelve?: boolean;
  /** Selects the chunks that are read from Glance only if a fetch explicitly requests them. */
  readonly isOnDemand?: ChunkTest | undefined;
}

/**
 * A swarm whose fetches fall back to Glance. Contract:
 * - The first fetch that finds no source reads all missing chunks of Glance's file, including its format metadata (such
 *   as qcow2 tables). Neither a later fetch nor the ordinary download after a failure has to read from the Glance store
 *   again.
 * - That read continues after its fetch has ended, because a store without range requests could not resume it later.
 *   Disposal waits for the read.
 * - If reading from Glance cannot help, a fetch rejects with IMAGE_CHUNKS_ABSENT or IMAGE_NO_SPACE before it reads
 *   anything.
 * - A seeder decides whether it reads the image instead (`decideByRequest`). Without a seeder, this host reads it.
 * - The fetch fails once `origin` has spent its retry budget.
 * - `progress` counts only the bytes from Glance. The raw image's `ImageFile` counts the bytes from other hosts.
 */
export interface GlanceFallback extends AsyncDisposable, ProgressSource {
  readonly swarm: PreparerDeps['swarm'];
  /** Whether any data has been received from Glance. */
  hasRead(): boolean;
}

const NO_PROGRESS: FetchProgress = {
  wantedBytes: 0,
  fetchedBytes: 0,
  wireBytes: 0,
  bytesBySource: NO_BYTES,
  wireBytesBySource: NO_BYTES,
};

/** Once a read from Glance has started, only `signal` can cancel it. */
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
    lastRead = reading.catch(() => {}); // the fetch reports the error, unless the preparation already failed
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
  const [, { origin, isUnshelve = false }] = args;
  const outcome = await fillFromSeeder(origin && { isUnshelve }, ...args);
  if (outcome === 'filled') return;
  try {
    await fillFile(...args);
  } catch (error) {
    // The seeder has assumed that Glance's file can supply the chunks.
    const mayAskAgain = outcome === 'declined' && isCodedError(error) && error.details.isUnread === true;
    if (!mayAskAgain || (await fillFromSeeder(undefined, ...args)) !== 'filled') throw error;
  }
}

/** Asks a seeder to read the image again and create its raw image, then fetches the chunks. */
async function fillFromSeeder(
  fallback: SignatureWait['fallback'],
  ...[deps, file, wants, { onCounts, signal }]: Parameters<typeof fillFile>
): Promise<'filled' | 'declined' | 'failed'> {
  const { ref, imageBytes, hash } = file.image;
  const wait = { stallMs: STEPS_PER_STALL * deps.planMs, needsChunks: true, awaitsRawImage: true, fallback, signal };
  try {
    await deps.swarm.awaitSignature({ ref, imageBytes, hash }, wait);
  } catch (error) {
    if (errorCode(error) === 'SWARM_CACHE_MISS') return 'declined';
    if (errorCode(error) === 'SWARM_NOT_SIGNED') return 'failed';
    throw error;
  }
  const onProgress = (progress: FetchProgress): void => onCounts?.({ ...progress, presentBytes: 0 });
  return (await fetchFromHosts(deps, wants, { onProgress, signal })) ? 'filled' : 'failed';
}

async function fillFile(
  deps: PreparerDeps,
  { image, origin, isOnDemand }: GlanceFile,
  wants: readonly PackWant[],
  { onCounts, signal }: Abortable & Pick<FetchListener, 'onCounts'>,
): Promise<void> {
  if (!origin) throw absent(`only Glance has all of image ${image.ref}`);
  const found = await findManifest(deps, image, { searchMs: 0, signal });
  if (!found) throw absent("no host has the image's chunks or the manifest of its Glance file");
  const { manifest } = found;
  if (manifest.chunker.name !== fixed64k.name || !(await fetchFromHosts(deps, outsideOf(manifest, wants), { signal })))
    throw absent(
      'no host has the complete raw image, and Glance stores the image only in a compressed or otherwise different form',
    );

  const isWanted = chunksInSets(new Map(wants.map(({ pack, chunks }) => [pack, chunks])));
  const isRead: ChunkTest = (pack, chunk) => isWanted(pack, chunk) || !isOnDemand?.(pack, chunk);
  const ranges = selectRanges(manifest, isRead, findAbsentRanges(deps.cache, manifest));
  if (!(await deps.space.fitsOnDisk(bytesInRanges(ranges))))
    throw new ImageError('IMAGE_NO_SPACE', "this host has no space for the image's chunks. Free some space", {
      canRetry: true,
    });
  const reader = limitedOrigin(origin, deps.reads);
  const swarm = { ...deps.swarm, reportNoSource() {} };
  await using file = openImageFile({ ...deps, swarm }, found, { origin: { reader, image: originImageOf(image) } });
  // Take the byte count from the file's progress. Unlike `counts`, it includes the bytes between the chunks, which a
  // store without range requests also sends.
  const count = (counts: FetchByteCounts): void =>
    onCounts?.({ ...counts, bytesBySource: { ...counts.bytesBySource, origin: file.progress().origin } });
  await file.fill(ranges, { onCounts: count, signal });
}

/** Returns the wants that include chunks that are not part of Glance's file. */
function outsideOf(file: Manifest, wants: readonly PackWant[]): PackWant[] {
  const isInFile = chunksInImage(file);
  return wants.filter(({ pack, chunks }) => chunksOf(chunks).some((chunk) => !isInFile(pack, chunk)));
}

function sumOf(a: BytesBySource, b: BytesBySource): BytesBySource {
  return { local: a.local + b.local, peer: a.peer + b.peer, seeder: a.seeder + b.seeder, origin: a.origin + b.origin };
}

function absent(reason: string): ImageError {
  return new ImageError('IMAGE_CHUNKS_ABSENT', reason, { details: { isUnread: true }, canRetry: true });
}
