/** Divides the clusters of a snapshot by the place from which its disk and its base file get them. */
import { findGuestView, type FoundManifest, type ImageFile } from '@quarry/download';
import type { GlanceImage } from '@quarry/gateway';
import { chunksInImage, findAbsentRanges, selectRanges, type ImageRange } from '@quarry/image';
import type { Abortable } from '@quarry/runtime';
import { compareDisks, digestsOfView, rangesOf, type Differences } from './compare-disks.ts';
import type { BackingFile } from './originals.ts';
import type { PreparerDeps } from './preparer-deps.ts';

export interface Changes extends Pick<Differences, 'data' | 'zeroed'> {
  /** The ranges of `data`. */
  readonly changed: readonly ImageRange[];
  /** The data that the disk takes from its backing file. The base file of the snapshot needs these ranges too. */
  readonly unchanged: readonly ImageRange[];
  /** The view of the base image. Undefined if it has none, or if the store has all unchanged ranges. */
  readonly base: FoundManifest | undefined;
  /** The unchanged ranges that the store lacks, and whose chunks belong to `base`. */
  readonly inBase: readonly ImageRange[];
  /** The other unchanged ranges that the store lacks. The snapshot has chunks of its own for them. */
  readonly outsideBase: readonly ImageRange[];
}

/** @throws as `ImageFile.describe` and `digestsOfView` */
export async function findChanges(
  deps: PreparerDeps,
  snapshot: ImageFile,
  original: GlanceImage | undefined,
  backing: BackingFile | undefined,
  { signal }: Abortable,
): Promise<Changes> {
  const { manifest } = snapshot;
  const digests = digestsOfView(manifest, await snapshot.describe(undefined, { signal }));
  const { data, zeroed, shared } = compareDisks(digests, backing?.digests ?? []);
  const unchanged = rangesOf(shared, manifest.imageBytes);
  const absent = findAbsentRanges(deps.store, manifest, unchanged);
  const base = original && absent.length > 0 ? await findGuestView(deps, original, { searchMs: 0, signal }) : undefined;
  const isInBase = base ? chunksInImage(base.manifest) : () => false;
  return {
    data,
    zeroed,
    changed: rangesOf(data, manifest.imageBytes),
    unchanged,
    base,
    inBase: selectRanges(manifest, isInBase, absent),
    outsideBase: selectRanges(manifest, (pack, chunk) => !isInBase(pack, chunk), absent),
  };
}
