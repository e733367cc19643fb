/** Runs the chunk fetches of one `ImageFile`. */
import { asImage, publicScope } from '@quarry/content';
import type { FetchPriority, PackId } from '@quarry/content';
import { ImageError, rangeNeeds, type ImageRange } from '@quarry/image';
import type { Abortable } from '@quarry/runtime';
import type { FoundManifest } from '../resolving/find-image.ts';
import { chunkRuns } from './chunk-runs.ts';
import type { FilePacks } from './file-packs.ts';
import type { CacheReservation, FetchListener, FillOptions, ImageFileDeps } from './file-port.ts';
import type { FileProgress } from './file-progress.ts';
import type { OriginScan } from './origin-scan.ts';
import { planFetch } from './plan-fetch.ts';
import { missingBytesOf, runFetch, type FetchByteCounts } from './run-fetch.ts';

const RETRY_MS = 1000;
export const DOES_NOT_FIT: ImageError = new ImageError('IMAGE_NO_SPACE', 'the image does not fit in cache.maxBytes');

export interface FileFetches {
  /** Resolves once every chunk of the ranges has been in the cache at some point. */
  fetch(
    ranges: readonly ImageRange[],
    priority: FetchPriority,
    options: Abortable & FetchListener & Pick<FillOptions, 'isOptional'>,
  ): Promise<FetchByteCounts>;
}

export function createFileFetches(
  deps: ImageFileDeps,
  { record, manifest }: FoundManifest,
  { packs, progress }: { readonly packs: FilePacks; readonly progress: FileProgress },
  scan: OriginScan | undefined,
): FileFetches {
  const { cache } = deps;
  // The open file holds a reference to its packs, so chunks of discarded packs are still readable and need no fetch.
  const planningCache = { ...cache, present: (pack: PackId) => cache.readable(pack) };
  return {
    async fetch(ranges, priority, { onCounts, isOptional = false, ...options }) {
      const preparing = packs.prepare(ranges, options);
      const failing = new AbortController();
      // Join the origin scan immediately, so that it does not skip this fetch's chunks to serve a later call.
      using origin = scan?.join({
        findRuns: async () => await chunkRuns(manifest, await preparing, ranges),
        onBytes: (bytes) => options.onBytes?.(bytes, true),
        onCacheError: (error) => failing.abort(error),
      });
      const earlierBytes = scan?.cachedBytes ?? 0;
      const corrected = (counts: FetchByteCounts) => withOriginBytes(counts, (scan?.cachedBytes ?? 0) - earlierBytes);
      const descriptorOf = await preparing;
      const needs = await rangeNeeds(manifest, descriptorOf, ranges);
      const plan = await planFetch({ cache: planningCache }, needs, descriptorOf, options);
      const isLong = priority === 'normal' || priority === 'background';
      const { signal } = options;
      using space = isLong ? deps.reserveCache?.(manifest.id, { sparesPins: isOptional, signal }) : undefined;
      if (space) await reserve(deps, space, plan.wantedBytes - plan.presentBytes, { priority, isOptional, signal });
      using counted = progress.begin();
      const fetched = await runFetch(deps, plan, descriptorOf, {
        ...options,
        signal: origin ? AbortSignal.any([options.signal, failing.signal]) : options.signal,
        priority,
        label: asImage(record).ref,
        origin,
        onNoSource() {
          // If the origin is already sending the image to this host, a seeder would only read the same data again.
          if (!scan || (record.dedupScope === publicScope && scan.receivedBytes === 0))
            deps.swarm.reportNoSource(record);
        },
        onCounts(counts) {
          space?.shrink(missingBytesOf(counts));
          counted.update(counts.bytesBySource, isLong ? missingBytesOf(counts) : undefined);
          onCounts?.(corrected(counts));
        },
      });
      return corrected(fetched);
    },
  };
}

/**
 * If the chunks do not fit, an optional fetch fails, and a background fetch waits for running transfers to end. Any
 * other fetch proceeds, because its caller has checked the space or has directed the chunks into a base file.
 */
async function reserve(
  { clock }: Pick<ImageFileDeps, 'clock'>,
  space: CacheReservation,
  bytes: number,
  { priority, isOptional, signal }: Abortable & { readonly priority: FetchPriority; readonly isOptional: boolean },
): Promise<void> {
  while (!(await space.grow(bytes))) {
    if (isOptional) throw DOES_NOT_FIT;
    if (priority !== 'background') return;
    await clock.sleep(RETRY_MS, { signal });
  }
}

/**
 * Corrects the per-source counts. The swarm counts a chunk as local if the origin delivered it without a tracker
 * assignment.
 */
function withOriginBytes(counts: FetchByteCounts, originBytes: number): FetchByteCounts {
  const { local, origin } = counts.bytesBySource;
  const moved = Math.min(local, Math.max(0, originBytes - origin));
  return { ...counts, bytesBySource: { ...counts.bytesBySource, local: local - moved, origin: origin + moved } };
}
