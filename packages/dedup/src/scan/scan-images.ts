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

/** An image that is to be scanned, and where it is read from. */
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
  /** Part of the images to read, each whole; above 0, at most 1. */
  readonly sample?: number;
  readonly maxChunks?: number;
  readonly concurrent?: number;
  readonly bytesPerSecond?: number;
  /** When it aborts, the images that were read completely are the result. */
  readonly signal?: AbortSignal;
}

/** Maximum number of chunks to compare. They take up to 200 MB of memory. */
const MAX_CHUNKS = 2 ** 18;
/** One image is read while another one is cut. */
const CONCURRENT = 2;

/**
 * Reads images and counts what Quarry would save. They are read in random order, so that a scan that is stopped has
 * seen a fair sample. Images that cannot be read are listed and left out; a refused token ends the scan. Rejects only
 * if nothing could be read, with the first error.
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
          while (list.size > maxChunks / 4) thinOut(table, list);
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
      // all remaining images would fail with the same error
      if (codesOf(error).includes('ORIGIN_UNAUTHORIZED')) stop.abort(error);
    }
  };
  const places = createSemaphore(concurrent);
  // `scanOne` records its errors. Only the wait for a place rejects, when the scan is stopped.
  const all = chosen.map((source, number) => places.run(() => scanOne(source, number), { signal }).catch(() => {}));
  // Keeps the process alive while all reads wait for the rate limit.
  const over = new AbortController();
  clock.sleep(Infinity, { signal: over.signal }).catch(() => {}); // rejects when it is ended below
  await Promise.all(all);
  over.abort();
  if (tally.images === 0) {
    options.signal?.throwIfAborted();
    if (firstError !== undefined) throw firstError;
  }
  return tally.finish({ failures, chosen: chosen.length, seconds: (clock.now() - startedAtMs) / 1000 });
}

/** Keeps half of the chunks, also of the images that were read before. */
function thinOut(table: DigestTable, list: Map<number, number>): void {
  table.raise();
  for (const digest of list.keys()) if (!table.keeps(digest)) list.delete(digest);
}

/** Adds the chunks that the table keeps to `list`, size by digest. Returns the bytes of the batch. */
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
