/**
 * The cluster-wide purges. Each is a signed setting, so every host stores it, and a host that was offline receives it
 * when it reconnects. A purge covers the records that were published before it, and seeders do not sign its images
 * again on their own.
 */
import { asImage, digestHex, isGlanceId, publicScope } from '@quarry/content';
import type { ImageRecord, ImageRef } from '@quarry/content';
import { createdByMs, isPurged, type WatchedImage } from '@quarry/seeder';
import type { Watcher } from '@quarry/seeder/watch';

type Image = Pick<WatchedImage, 'ref' | 'dedupScope'>;
type PurgedWatcher = Pick<Watcher, 'applyPurges' | 'table'>;

export interface Purges {
  /** Returns the latest purge of the image that was issued at or after `sinceMs`. */
  readonly find: (image: Image, sinceMs: number) => WatchedImage['purge'];
  readonly covers: (record: ImageRecord) => boolean;
  /** Whether an operator has purged the image by its ID or project, and this seeder has not restored it. */
  isErased(image: Image & Pick<WatchedImage, 'createdAtMs'>): boolean;
  /** Returns the other images that this seeder has signed, and whose base image is one of these. */
  findSnapshotsOf(bases: ReadonlySet<ImageRef>): ImageRef[];
  /** Applies all present and future purges to a seeder's image list. */
  attach(watcher: PurgedWatcher): void;
  /** Whether the target selects an image in this seeder's image list. */
  isKnown(target: string): boolean;
}

export interface SavedPurges {
  /** The time of the latest purge of each target. */
  readonly purges: ReadonlyMap<string, number>;
  readonly onPurge: (listener: () => void) => void;
}

/** Whether `what` selects a group of images rather than a single image. */
export function isGroup(what: string): boolean {
  return what === 'all' || what.startsWith('project:');
}

/**
 * Returns the target for an image ID, `project:<id>` or `all`. It is a digest, because hosts that have never had a
 * private image must not learn its ID. Hosts persist targets, so this function must never change.
 */
export function targetOf(what: string): string {
  const name = isGroup(what) || isGlanceId(what) ? what.toLowerCase() : what;
  return digestHex(Buffer.from(`quarry purge v1\0${name}`));
}

/** Returns the targets that select the images and packs of a dedup scope. */
export function targetsOfScope(dedupScope: string = publicScope): string[] {
  return ['all', ...(dedupScope === publicScope ? [] : [dedupScope])].map(targetOf);
}

/** Returns the targets that select an image or its raw image, starting with that of `all`. */
export function targetsOfImage(image: Image): string[] {
  return [...targetsOfScope(image.dedupScope), targetOf(asImage(image).ref)];
}

export function createPurges({ purges, onPurge }: SavedPurges): Purges {
  let attached: PurgedWatcher | undefined;
  onPurge(() => attached?.applyPurges());
  const find: Purges['find'] = (image, sinceMs) => {
    if (purges.size === 0) return undefined;
    const [allAtMs = -Infinity, ...named] = targetsOfImage(image).map((target) => purges.get(target) ?? -Infinity);
    const atMs = Math.max(allAtMs, ...named);
    return atMs >= sinceMs ? { atMs, isNamed: Math.max(...named) >= sinceMs } : undefined;
  };
  return {
    find,
    covers: (record) => find(record, record.publishedAtMs) !== undefined,
    isErased(image) {
      const known = attached?.table.find(image.ref);
      if (known) return isPurged(known) && known.purge?.isNamed === true;
      return find(image, createdByMs(image))?.isNamed === true;
    },
    findSnapshotsOf: (bases) =>
      (attached?.table.images() ?? [])
        .filter(
          ({ ref, stage, baseImage }) => stage === 'seeded' && baseImage && bases.has(baseImage) && !bases.has(ref),
        )
        .map(({ ref }) => ref),
    attach(watcher) {
      attached = watcher;
      if (purges.size > 0) watcher.applyPurges();
    },
    isKnown: (target) => attached?.table.images().some((image) => targetsOfImage(image).includes(target)) === true,
  };
}
