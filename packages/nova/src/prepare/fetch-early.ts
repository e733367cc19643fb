/**
 * Speculative prefetch. While the base file is being scanned, the host fetches the chunks in which the snapshot is
 * expected to differ from it.
 */
import type { Swarm } from '@quarry/content';
import { openImageFile, type FoundManifest } from '@quarry/download';
import type { RunningDownload } from '@quarry/download/history';
import { novaLazyDirectory } from '@quarry/files/protocol';
import type { GlanceImage } from '@quarry/gateway';
import { bytesInRanges, findAbsentRanges, withoutChunksOf, type ImageRange } from '@quarry/image';
import type { Abortable } from '@quarry/runtime';
import { openBase } from './base-digests.ts';
import type { DiskDigests } from './compare-disks.ts';
import { findLargeHoles } from './digest-file.ts';
import { fetchFromHosts } from './fetch-from-hosts.ts';
import { findBase } from './find-changes.ts';
import type { PreparerDeps } from './preparer-deps.ts';

export interface EarlyFetch {
  readonly rawImage: FoundManifest;
  /** The cluster digests of `rawImage`. */
  readonly digests: DiskDigests;
  /** Undefined if the base image is retired. */
  readonly baseImage: GlanceImage | undefined;
  /** The path of the base image's file. */
  readonly path: string;
  /** Whether the snapshot's base file must be whole, regardless of the free space in the cache. */
  readonly isWhole: boolean;
}

/**
 * Prefetches from other hosts until the signal aborts. Only the scan of the base file determines the disk's contents,
 * so a wrong guess costs nothing but time. Never rejects, because the fetch that follows the scan would hit and report
 * the same errors.
 *
 * Resolves to false if the cache is out of space, in which case the chunks are stored in a whole base file of the
 * snapshot.
 */
export async function fetchEarly(
  deps: PreparerDeps,
  early: EarlyFetch,
  { follow, signal }: Abortable & Pick<RunningDownload, 'follow'>,
): Promise<boolean> {
  const { rawImage, isWhole } = early;
  let hasSpace = true;
  try {
    const ranges = await guessMissingChanges(deps, early, { signal });
    if (ranges.length === 0) return true;
    using reservation = isWhole ? undefined : await deps.space.reserveInCache(bytesInRanges(ranges));
    hasSpace = isWhole || reservation !== undefined;
    const cacheFile = reservation ? undefined : { directory: novaLazyDirectory(deps.settings.instancesPath) };
    const fetch: Swarm['fetch'] = async (wants, options = {}) =>
      (await fetchFromHosts(deps, wants, options)) ?? Promise.reject(new Error('no host has all chunks'));
    await using file = follow(openImageFile({ ...deps, swarm: { ...deps.swarm, fetch } }, rawImage, { cacheFile }));
    await file.fill(ranges, { signal });
  } catch (error) {
    if (!signal.aborted)
      deps.logger.debug('cannot prefetch changed blocks during the base file scan', {
        image: rawImage.record.ref,
        error,
      });
  }
  return hasSpace;
}

/**
 * Guesses which uncached ranges have changed, assuming that the base file matches the signed base image. If no signed
 * raw image is available, only the file's holes are known to differ.
 */
async function guessMissingChanges(deps: PreparerDeps, early: EarlyFetch, options: Abortable): Promise<ImageRange[]> {
  const { manifest } = early.rawImage;
  const absent = findAbsentRanges(deps.cache, manifest);
  if (absent.length === 0) return [];
  const base = early.baseImage && (await findBase(deps, early.baseImage, early.digests, options));
  return withoutChunksOf(manifest, absent, base?.ranges ?? (await findData(early.path, options)));
}

async function findData(path: string, options: Abortable): Promise<ImageRange[]> {
  await using file = await openBase(path);
  const holes = [...(await findLargeHoles(file, options)), { offset: (await file.stat()).size, length: 0 }];
  let from = 0;
  return holes.flatMap(({ offset, length }) => {
    const range = { from, to: offset };
    from = offset + length;
    return range.from < range.to ? [range] : [];
  });
}
