import { publicScope } from '@quarry/content';
import type { Origin, OriginImage } from '@quarry/content';
import { digestImage, openSparse } from '@quarry/image';
import type { Compute, DigestedBatch } from '@quarry/image';
import { codesOf, createRateLimit, createSemaphore, errorCode, messageOf, shuffled } from '@quarry/runtime';
import type { Clock, Random, RateLimit } from '@quarry/runtime';
import type { Progressing } from '../progress.ts';
import { createDigestTable, createScanTally } from './scan-tally.ts';
import type { DigestTable, ScanFailure, ScanReport } from './scan-tally.ts';
import { shortDigestAt, ZEROS } from '../short-digest.ts';

/** An image to scan, and the origin to read it from. */
export interface ScanSource {
  readonly origin: Origin;
  readonly image: OriginImage;
}

export interface ScanDeps {
  readonly clock: Clock;
  readonly random: Random;
  readonly compute: Compute;
}

export interface ScanOptions extends Progressing {
  /** Fraction of the images to read, greater than 0 and at most 1. Each selected image is read in full. */
  readonly sample?: number;
  readonly maxChunks?: number;
  readonly concurrent?: number;
  readonly bytesPerSecond?: number;
  /** If aborted, the scan reports on the images that it has read completely. */
  readonly signal?: AbortSignal;
}

/** Maximum number of chunks to track, which takes up to 200 MB of memory. */
const MAX_CHUNKS = 2 ** 18;
/** Number of images scanned concurrently. Two lets one image be read while another is being chunked. */
const CONCURRENT = 2;

/**
 * Reads images and measures how much Quarry would save by deduplicating them. Images are read in random order, so that
 * a scan that is stopped early still has an unbiased sample. Unreadable images are reported and excluded, but an
 * authentication failure stops the scan. Rejects with the first error only if no image could be read.
 */
export async function scanImages(
  deps: ScanDeps,
  sources: readonly ScanSource[],
  options: ScanOptions,
): Promise<ScanReport> {
  const { clock, random, compute } = deps;
  const { sample = 1, maxChunks = MAX_CHUNKS, concurrent = CONCURRENT } = options;
  const chosen = shuffled(sources, random).slice(0, Math.ceil(sources.length * sample));
  const scopes = new Map<string, number>([[publicScope, 0]]);
  const dedupScopeOf = chosen.map(({ image }) => {
    const name = image.dedupScope ?? publicScope;
    return scopes.get(name) ?? scopes.set(name, scopes.size).size - 1;
  });
  const table = createDigestTable(maxChunks, (image) => dedupScopeOf[image] ?? 0);
  const tally = createScanTally(table, {
    images: chosen.map(({ image }, i) => ({
      image,
      dedupScope: [...scopes.keys()][dedupScopeOf[i] ?? 0] ?? publicScope,
    })),
    all: sources.map(({ image }) => image),
  });
  const limit = createRateLimit(clock, options.bytesPerSecond ?? Infinity);
  const totalBytes = chosen.reduce((sum, { image }) => sum + image.imageBytes, 0);
  const stop = new AbortController();
  const signal = options.signal ? AbortSignal.any([options.signal, stop.signal]) : stop.signal;
  const failures: ScanFailure[] = [];
  let firstError: unknown;
  let readBytes = 0;
  const startedAtMs = clock.now();

  const scanOne = async ({ origin, image }: ScanSource, number: number): Promise<void> => {
    const list = new Map<number, number>();
    const found = { zeroBytes: 0, chunks: 0 };
    try {
      const pool = compute.blocks.openPool();
      const { bytes: unlimited, skipped } = await openSparse(origin, image, { signal, pool });
      const bytes = throttled(unlimited, limit, signal);
      const source = { ref: image.ref, bytes, pool, imageBytes: image.imageBytes };
      const { chunker } = await digestImage(
        { compute },
        source,
        async (batch) => {
          readBytes += collect(batch, table, list, found);
          while (list.size > maxChunks / 4) downsample(table, list);
          options.onProgress?.({ step: 'scanning', image: image.name, doneBytes: readBytes, totalBytes });
        },
        { signal },
      );
      for (const { length } of skipped) {
        found.zeroBytes += length;
        readBytes += length;
      }
      tally.add(number, { ...found, chunker, list });
    } catch (error) {
      if (signal.aborted) return;
      firstError ??= error;
      const message = messageOf(error);
      failures.push({ image: image.ref, code: errorCode(error) ?? 'INTERNAL', message });
      // All remaining images would fail with the same error.
      if (codesOf(error).includes('ORIGIN_UNAUTHORIZED')) stop.abort(error);
    }
  };
  const slots = createSemaphore(concurrent);
  // `scanOne` records its own errors. Only waiting for a slot can reject, which happens when the scan is stopped.
  const all = chosen.map((source, number) => slots.run(() => scanOne(source, number), { signal }).catch(() => {}));
  // Keep the process alive while all reads are waiting for the rate limiter.
  const over = new AbortController();
  clock.sleep(Infinity, { signal: over.signal }).catch(() => {}); // rejects when aborted below
  await Promise.all(all);
  over.abort();
  if (tally.images === 0) {
    options.signal?.throwIfAborted();
    if (firstError !== undefined) throw firstError;
  }
  return tally.finish({ failures, chosen: chosen.length, seconds: (clock.now() - startedAtMs) / 1000 });
}

/** Halves the chunk sampling rate, for the current image and for all images read before it. */
function downsample(table: DigestTable, list: Map<number, number>): void {
  table.raise();
  for (const digest of list.keys()) if (!table.keeps(digest)) list.delete(digest);
}

/** Adds the batch's sampled chunks to `list`, which maps digests to sizes. Returns the total size of the batch. */
function collect(
  { chunks, digests }: DigestedBatch,
  table: DigestTable,
  list: Map<number, number>,
  found: { zeroBytes: number; chunks: number },
): number {
  let bytes = 0;
  for (const [i, chunk] of chunks.entries()) {
    bytes += chunk.length;
    const digest = shortDigestAt(digests, i);
    if (digest === ZEROS) {
      found.zeroBytes += chunk.length;
    } else {
      found.chunks += 1;
      if (table.keeps(digest)) list.set(digest, chunk.length);
    }
  }
  return bytes;
}

async function* throttled(
  source: AsyncIterable<Uint8Array>,
  limit: RateLimit,
  signal: AbortSignal,
): AsyncGenerator<Uint8Array, void, undefined> {
  for await (const buffer of source) {
    for (let left = buffer.length; left > 0; ) {
      const slice = limit.slice(left);
      await limit.take(slice, { signal });
      left -= slice;
    }
    yield buffer;
  }
}
