import { NO_BYTES, totalOf } from '@quarry/content';
import type { BytesBySource, FetchProgress, PackDescriptor, PackId, PackCache, Swarm } from '@quarry/content';
import { ImageError } from '@quarry/image';
import { errorCode, messageOf, type Logger } from '@quarry/runtime';
import { copyLocal } from './copy-local.ts';
import { withWants, type FetchPlan } from './plan-fetch.ts';

/**
 * Byte counts of a fetch: uncompressed chunk sizes, with each chunk counted once and zero runs excluded. On completion,
 * `wantedBytes` equals `presentBytes` plus the sum over all sources.
 */
export interface FetchByteCounts {
  wantedBytes: number;
  /** Bytes that were already cached before the fetch. */
  presentBytes: number;
  /** The `local` source counts chunks copied from other packs on this host. */
  bytesBySource: BytesBySource;
  /** Bytes transferred over the network, after compression. */
  wireBytesBySource: BytesBySource;
}

/** Returns the number of bytes that a fetch still has to cache. */
export function missingBytesOf({ wantedBytes, presentBytes, bytesBySource }: FetchByteCounts): number {
  return Math.max(0, wantedBytes - presentBytes - totalOf(bytesBySource));
}

export interface RunFetchDeps {
  readonly cache: PackCache;
  readonly swarm: Pick<Swarm, 'fetch'>;
  readonly logger: Logger;
}

export interface RunFetchOptions extends Omit<NonNullable<Parameters<Swarm['fetch']>[1]>, 'onProgress'> {
  /** Called when the fetch starts and whenever chunks have been cached. */
  readonly onCounts: (counts: FetchByteCounts) => void;
}

/**
 * Executes a fetch plan: first copies chunks from local packs, then fetches the rest from the swarm.
 * @throws ImageError IMAGE_CHUNKS_ABSENT, IMAGE_NO_SPACE, IMAGE_CACHE_FAILED; the errors of `Swarm.fetch`
 */
export async function runFetch(
  deps: RunFetchDeps,
  plan: FetchPlan,
  descriptorOf: (pack: PackId) => PackDescriptor,
  { onCounts, ...options }: RunFetchOptions,
): Promise<FetchByteCounts> {
  const { wantedBytes, presentBytes } = plan;
  let copiedBytes = 0;
  let fetched = { bytesBySource: NO_BYTES, wireBytesBySource: NO_BYTES };
  const report = (): FetchByteCounts => {
    const { wireBytesBySource } = fetched;
    const bytesBySource = { ...fetched.bytesBySource, local: fetched.bytesBySource.local + copiedBytes };
    const counts = { wantedBytes, presentBytes, bytesBySource, wireBytesBySource };
    onCounts(counts);
    return counts;
  };
  report();
  const wants = await copyPlanned(deps, plan, descriptorOf, {
    signal: options.signal,
    onCopied(bytes) {
      copiedBytes += bytes;
      report();
    },
  });
  if (wants.length === 0) return report();

  const onProgress = (progress: FetchProgress): void => {
    fetched = progress;
    report();
  };
  fetched = await deps.swarm.fetch(wants, { ...options, onProgress }).catch((cause: unknown) => {
    if (errorCode(cause) !== 'SWARM_NO_SOURCE') throw cause;
    const details = { packs: wants.map(({ pack }) => pack) };
    const message = `the missing chunks of the image are not available from any peer or origin: ${messageOf(cause)}`;
    throw new ImageError('IMAGE_CHUNKS_ABSENT', message, { details, cause, canRetry: true });
  });
  return report();
}

/**
 * Performs the plan's local copies. Returns the chunks to fetch from the swarm, including those that could not be
 * copied.
 */
async function copyPlanned(
  deps: RunFetchDeps,
  plan: FetchPlan,
  descriptorOf: (pack: PackId) => PackDescriptor,
  options: Parameters<typeof copyLocal>[3],
): Promise<FetchPlan['wants']> {
  const sources = plan.copies.flatMap(({ copies }) => copies.map(({ from }) => from.pack));
  const reference = deps.cache.reference(new Set(sources));
  try {
    let { wants } = plan;
    for (const copies of plan.copies) {
      const descriptor = descriptorOf(copies.pack);
      const failedChunks = await copyLocal(deps, descriptor, copies, options);
      wants = withWants(wants, copies.pack, descriptor.chunkCount, failedChunks);
    }
    return wants;
  } finally {
    reference.release();
  }
}
