import { codesOf, createRateLimit, errorCode, messageOf, shuffled } from '@quarry/runtime';
import type { Abortable, Clock, Random } from '@quarry/runtime';
import type { Progressing } from '../progress.ts';
import { bytesOf, NO_CHUNKS, unionOf, without, type ChunkKeys } from './chunk-keys.ts';
import { readChunks, type ReadChunksDeps, type ReadImage, type ScanSource } from './read-chunks.ts';
import { summarize, type ScanFailure, type ScannedImage, type ScanReport } from './scan-report.ts';
import { diskChunksOf, replicaChunksOf } from './sharing-rules.ts';

interface BaseImage extends ScanSource {
  readonly isPublic: boolean;
}

interface Snapshot extends ScanSource {
  /** One of the plan's `bases`, or undefined if the base image is unknown or no longer exists. */
  readonly base: BaseImage | undefined;
}

/** The images to scan. There must be at least one snapshot. */
export interface ScanPlan {
  readonly bases: readonly BaseImage[];
  readonly snapshots: readonly Snapshot[];
}

export interface ScanDeps extends ReadChunksDeps {
  readonly clock: Clock;
  readonly random: Random;
}

/** If the signal aborts, the scan reports on the snapshots that it has read completely. */
export interface ScanOptions extends Progressing, Abortable {
  /** Fraction of the snapshots to read, greater than 0 and at most 1. All base images are read regardless. */
  readonly sample?: number;
  readonly bytesPerSecond?: number;
}

/**
 * Predicts what a cluster would store if these snapshots were shelved through Quarry. It reads one image at a time: the
 * base images first, and then the snapshots in random order, so that a scan that is stopped early still has an unbiased
 * sample. Unreadable images are reported and excluded, but an authentication failure stops the scan.
 * @throws the signal's reason or the first read error, if no snapshot was read
 */
export async function scanImages(deps: ScanDeps, plan: ScanPlan, options: ScanOptions): Promise<ScanReport> {
  const { clock, random } = deps;
  const startedAtMs = clock.now();
  const bases = plan.bases.toSorted((a, b) => Number(b.isPublic) - Number(a.isPublic));
  const sample = shuffled(plan.snapshots, random).slice(0, Math.ceil(plan.snapshots.length * (options.sample ?? 1)));
  using reader = createReader(deps, [...bases, ...sample], options);
  const images: ScannedImage[] = [];

  let publicChunks = NO_CHUNKS;
  /** The private chunks of each base image that was read. */
  const baseChunks = new Map<BaseImage, ChunkKeys>();
  for (const base of bases) {
    const read = await reader.read(base, { isBase: true });
    if (!read) continue;
    const added = without(diskChunksOf(read), publicChunks);
    if (base.isPublic) publicChunks = unionOf([publicChunks, added]);
    baseChunks.set(base, base.isPublic ? NO_CHUNKS : added);
    images.push({ ...describe(base, read, added), role: base.isPublic ? 'public base' : 'private base', base: null });
  }

  for (const snapshot of sample) {
    const read = await reader.read(snapshot, { isBase: false });
    if (!read) continue;
    const ofBase = snapshot.base && baseChunks.get(snapshot.base);
    const replica = replicaChunksOf(read, publicChunks, ofBase ?? NO_CHUNKS);
    const base = ofBase ? (snapshot.base?.image.ref ?? null) : null;
    images.push({ ...describe(snapshot, read, replica), role: 'snapshot', base });
  }

  if (!images.some(({ role }) => role === 'snapshot')) {
    options.signal.throwIfAborted();
    throw reader.errors[0];
  }
  const seconds = (clock.now() - startedAtMs) / 1000;
  return { ...summarize(images, plan.snapshots.length), images, failures: reader.failures, seconds };
}

function describe({ image }: ScanSource, read: ReadImage, stored: ChunkKeys): Omit<ScannedImage, 'role' | 'base'> {
  return {
    image: image.ref,
    name: image.name,
    imageBytes: image.imageBytes,
    storedBytes: bytesOf(stored),
    sharedBytes: bytesOf(without(diskChunksOf(read), stored)),
    conversionProblem: read.conversionProblem ?? null,
    isTruncated: read.isTruncated,
  };
}

/** Reads the images of one scan, with a common rate limit and progress, and collects their errors. */
function createReader(deps: ScanDeps, sources: readonly ScanSource[], options: ScanOptions) {
  const { signal, onProgress } = options;
  const limit = createRateLimit(deps.clock, options.bytesPerSecond ?? Infinity);
  const totalBytes = sources.reduce((sum, { image }) => sum + image.imageBytes, 0);
  const failures: ScanFailure[] = [];
  const errors: unknown[] = [];
  let doneBytes = 0;
  let isUnauthorized = false;
  // Keep the process alive while a read is waiting for the rate limiter.
  const over = new AbortController();
  deps.clock.sleep(Infinity, { signal: over.signal }).catch(() => {}); // rejects on disposal
  return {
    failures,
    errors,
    /** Resolves to undefined if the image is unreadable or the scan has stopped. */
    async read(source: ScanSource, { isBase }: { readonly isBase: boolean }): Promise<ReadImage | undefined> {
      if (signal.aborted || isUnauthorized) return undefined;
      const { ref, name, imageBytes } = source.image;
      const onRead = (bytes: number): void =>
        onProgress?.({ step: 'scanning', doneBytes: doneBytes + bytes, totalBytes });
      const onConvert = (): void =>
        onProgress?.({ step: 'converting', image: name, doneBytes: doneBytes + imageBytes, totalBytes });
      try {
        return await readChunks(deps, source, { isBase, limit, onRead, onConvert, signal });
      } catch (error) {
        if (signal.aborted) return undefined;
        errors.push(error);
        failures.push({ image: ref, code: errorCode(error) ?? 'INTERNAL', message: messageOf(error) });
        // All remaining images would fail with the same error.
        isUnauthorized = codesOf(error).includes('ORIGIN_UNAUTHORIZED');
        return undefined;
      } finally {
        doneBytes += imageBytes;
      }
    },
    [Symbol.dispose]: () => over.abort(),
  };
}
