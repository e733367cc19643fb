/**
 * The clusters of a snapshot, classified by where the instance's disk and the snapshot's base file will get their data.
 */
import type { Manifest } from '@quarry/content';
import { findRawImage, openImageFile } from '@quarry/download';
import type { BaseImage } from '@quarry/files';
import type { GlanceImage } from '@quarry/gateway';
import { findAbsentRanges, withoutChunksOf, type ImageRange } from '@quarry/image';
import type { Abortable } from '@quarry/runtime';
import { compareDisks, digestsOfRawImage, rangesOf, type Differences, type DiskDigests } from './compare-disks.ts';
import type { PreparerDeps } from './preparer-deps.ts';

export interface Changes extends Pick<Differences, 'data' | 'zeroed'> {
  /** The byte ranges of the clusters in `data`. */
  readonly changed: readonly ImageRange[];
  /** The ranges that the disk reads from its backing file. The snapshot's base file must contain them too. */
  readonly unchanged: readonly ImageRange[];
  /** Undefined if the base image has no raw image, or if all unchanged ranges are cached. */
  readonly base: BaseImage | undefined;
  /** The unchanged ranges that are available from neither the cache nor `base`. */
  readonly outsideBase: readonly ImageRange[];
}

/** The raw image of a snapshot. */
export interface Snapshot {
  readonly manifest: Manifest;
  readonly digests: DiskDigests;
}

/**
 * Compares a snapshot with `backing`, the digests of the base file of `baseImage`. Rejects only with the signal's
 * reason.
 */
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
 * Finds the ranges that the snapshot shares with the signed raw image of its base image. The backing file is no
 * substitute for that raw image, because Nova may have created it and it may be corrupt. Returns undefined if this host
 * cannot obtain the raw image.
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
    deps.logger.info('cannot get the digests of the base image; copying from its file in _base instead', {
      image: baseImage.ref,
      error,
    });
    return undefined;
  }
}
