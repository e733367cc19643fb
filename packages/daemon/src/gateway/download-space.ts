/**
 * Reserves disk space for Nova's downloads. Nova writes each download to disk and then converts it, so a cache on the
 * same file system must leave that space free. The chunks of a running download cannot be evicted either, so a download
 * uses the cache only if both its chunks and Nova's files fit.
 */
import type { OpenedImage } from '@quarry/content';
import { CodedError, formatBytes, type Clock } from '@quarry/runtime';

export interface DownloadSpaceDeps {
  readonly clock: Pick<Clock, 'now'>;
  /** Whether the cache and Nova's instances directory are on the same file system. */
  readonly isSharedDisk: () => Promise<boolean>;
  /** See `CacheBudget.reachableBytes`. */
  readonly reachableBytes: () => Promise<number>;
  readonly stayWithinBudget: (neededBytes: number) => Promise<void>;
}

interface WantedDownload {
  /** The number of bytes that the client will receive. */
  readonly lengthBytes: number;
  /** Whether Nova then converts the image, which writes a second file of about the same size. */
  readonly isConverted: boolean;
}

interface Admission {
  /**
   * Reserves space for the chunks that the download protects from eviction.
   * @throws CodedError CACHE_DISK_FULL
   */
  readonly admit: (chunkBytes: number) => Promise<void>;
  /** Aborted with CACHE_DISK_FULL if a later download needs the reserved space. */
  readonly signal: AbortSignal;
}

/** Runs a download under a space reservation. `open` must call `admit` before it uses the cache. */
export type DownloadSpace = (
  wanted: WantedDownload,
  open: (admission: Admission) => Promise<OpenedImage>,
) => Promise<OpenedImage>;

interface Claim extends WantedDownload {
  /** Bytes that the client has not yet received. */
  leftBytes: number;
  /** The cache space needed per remaining byte, from 0 to 1. */
  cachedFraction: number;
  endMs: number;
  readonly withdrawn: AbortController;
}

/** Quarry cannot observe when a conversion finishes, so it assumes this conservative throughput. */
const CONVERTED_BYTES_PER_MS = 50_000;

/**
 * Returns the disk space that a download still needs. Its chunks become evictable when the conversion starts, so the
 * chunks and the converted file are not counted twice.
 */
function bytesOf({ leftBytes, cachedFraction, lengthBytes, isConverted }: Claim): number {
  return leftBytes + (isConverted ? lengthBytes : leftBytes * cachedFraction);
}

export function createDownloadSpace(deps: DownloadSpaceDeps): DownloadSpace {
  const { clock } = deps;
  const claims = new Set<Claim>();
  const prune = (): void => claims.forEach((claim) => claim.endMs <= clock.now() && claims.delete(claim));
  const checkShortage = (capacityBytes: number): Error | undefined => {
    if (claims.values().reduce((sum, claim) => sum + bytesOf(claim), 0) <= capacityBytes) return undefined;
    const message = `the disk has only ${formatBytes(Math.max(0, capacityBytes))} available for downloads, and Nova needs that space for its own files`;
    return new CodedError('CACHE_DISK_FULL', message, { canRetry: true });
  };
  const makeSpace = async (): Promise<void> => {
    const cached = [...claims].filter(({ cachedFraction, leftBytes }) => cachedFraction * leftBytes > 0);
    if (cached.length === 0) return;
    const shortage = checkShortage(await deps.reachableBytes().catch(() => Infinity)); // the cache reports its errors
    for (const claim of shortage ? cached : []) {
      claim.cachedFraction = 0;
      claim.withdrawn.abort(shortage);
    }
  };

  return async (wanted, open) => {
    const { lengthBytes, isConverted } = wanted;
    const withdrawn = new AbortController();
    const { signal } = withdrawn;
    if (!(await deps.isSharedDisk())) return await open({ admit: async () => {}, signal });
    const claim: Claim = { ...wanted, leftBytes: lengthBytes, cachedFraction: 0, endMs: Infinity, withdrawn };
    const admit: Admission['admit'] = async (chunkBytes) => {
      if (chunkBytes === 0) return;
      const capacityBytes = await deps.reachableBytes();
      claim.cachedFraction = Math.min(1, chunkBytes / Math.max(1, lengthBytes));
      const shortage = checkShortage(capacityBytes);
      if (!shortage) return;
      claim.cachedFraction = 0;
      throw shortage;
    };
    const end = (): void => {
      if (claim.endMs < Infinity) return;
      const convertedBytes = isConverted && claim.leftBytes === 0 ? lengthBytes : 0;
      claim.endMs = clock.now() + convertedBytes / CONVERTED_BYTES_PER_MS;
      if (convertedBytes === 0) claims.delete(claim);
      void deps.stayWithinBudget(convertedBytes);
    };
    prune();
    claims.add(claim);
    void makeSpace(); // not awaited: a hung cache must not delay the download
    const opened = await open({ admit, signal }).catch((error: unknown) => {
      claims.delete(claim);
      throw error;
    });
    const source = opened.bytes[Symbol.asyncIterator]();
    const bytes: AsyncIterableIterator<Uint8Array> = {
      async next() {
        const result = await source.next().catch((error: unknown) => {
          end();
          throw error;
        });
        if (result.done) end();
        else claim.leftBytes -= result.value.length;
        return result;
      },
      async return() {
        await source.return?.().finally(end);
        return { done: true, value: undefined };
      },
      [Symbol.asyncIterator]: () => bytes,
    };
    return { ...opened, bytes };
  };
}
