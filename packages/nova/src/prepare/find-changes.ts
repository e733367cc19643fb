/** Divides the clusters of a snapshot by the place from which its disk and its base file get them. */
import type { Manifest } from '@quarry/content';
import { findRawImage, openImageFile } from '@quarry/download';
import type { BaseImage } from '@quarry/files';
import type { GlanceImage } from '@quarry/gateway';
import { findAbsentRanges, withoutChunksOf, type ImageRange } from '@quarry/image';
import type { Abortable } from '@quarry/runtime';
import { compareDisks, digestsOfRawImage, rangesOf, type Differences, type DiskDigests } from './compare-disks.ts';
import type { PreparerDeps } from './preparer-deps.ts';

export interface Changes extends Pick<Differences, 'data' | 'zeroed'> {
  /** The ranges of `data`. */
  readonly changed: readonly ImageRange[];
  /** The data that the disk takes from its backing file. The base file of the snapshot needs these ranges too. */
  readonly unchanged: readonly ImageRange[];
  /** Undefined if the base image has no raw image, or if the cache has all unchanged ranges. */
  readonly base: BaseImage | undefined;
  /** The unchanged ranges that neither the cache nor `base` has. */
  readonly outsideBase: readonly ImageRange[];
}

/** The raw image of a snapshot. */
export interface Snapshot {
  readonly manifest: Manifest;
  readonly digests: DiskDigests;
}

/** `backing` has the digests of the base file of `baseImage`. Rejects only with the signal's reason. */
export async function findChanges(
  deps: PreparerDeps,
  { manifest, digests }: Snapshot,
  baseImage: GlanceImage | undefined,
  backing: DiskDigests,
  { signal }: Abortable,
): Promise<Changes> {
  const { data, zeroed, shared } = compareDisks(digests, backing);
  const unchanged = rangesOf(shared, manifest.imageBytes);
  const absent = findAbsentRanges(deps.cache, manifest, unchanged);
  const base = baseImage && absent.length > 0 ? await findBase(deps, baseImage, digests, { signal }) : undefined;
  return {
    data,
    zeroed,
    changed: rangesOf(data, manifest.imageBytes),
    unchanged,
    base,
    outsideBase: withoutChunksOf(manifest, absent, base?.ranges ?? []),
  };
}

/**
 * Compares the snapshot with the signed raw image, because Nova may have made the backing file, and it may be damaged.
 * Undefined if this host cannot get that raw image.
 */
export async function findBase(
  deps: PreparerDeps,
  baseImage: GlanceImage,
  snapshot: DiskDigests,
  { signal }: Abortable,
): Promise<BaseImage | undefined> {
  try {
    const rawImage = await findRawImage(deps, baseImage, { searchMs: 0, signal });
    if (!rawImage) return undefined;
    const { manifest } = rawImage;
    await using file = openImageFile(deps, rawImage);
    const { shared } = compareDisks(snapshot, digestsOfRawImage(manifest, await file.describe(undefined, { signal })));
    return { ...rawImage, ranges: rangesOf(shared, manifest.imageBytes) };
  } catch (error) {
    signal.throwIfAborted();
    deps.logger.info('cannot get the digests of a base image, so its file in _base is copied', {
      image: baseImage.ref,
      error,
    });
    return undefined;
  }
}
