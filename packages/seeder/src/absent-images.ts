/** Decides which images a whole list shows as deleted, and whether that list can be believed. */
import type { ImageRef } from '@quarry/content';
import type { ImageIndex } from './image-index.ts';
import type { WatchedImage } from './watch-state.ts';

export interface SuspendedDeletion {
  readonly images: number;
  /** Number of images that the seeder knew before. */
  readonly ofKnown: number;
  /** As text for operators. */
  readonly reason: string;
}

/**
 * Part of the seeded images that may be missing at once. If there are more, all are kept: an account may have lost its
 * role.
 */
const MAX_MISSING_PART = 0.2;
/** This number of images may always be missing, because a percentage of a few images would be less than one. */
const ALWAYS_MISSING = 10;
/** If there are fewer images of projects, all of them may be missing. */
const MIN_ROLE_LOSS = 4;

/** Finds the images that a whole list lacks. Changes their entries in `images`. */
export function findAbsent(
  images: ImageIndex,
  refs: ReadonlySet<ImageRef>,
  { wallMs, areDeletionsConfirmed }: { readonly wallMs: number; readonly areDeletionsConfirmed: boolean },
): { readonly absent: readonly WatchedImage[]; readonly suspended: SuspendedDeletion | undefined } {
  const all = [...images.all.values()];
  // A host can name an image that is newer than the list.
  const missing = all.filter(
    ({ ref, queuedAtMs, isRequested }) => !refs.has(ref) && !(isRequested && queuedAtMs > wallMs),
  );
  // Other nodes may have any image with a hash, even if this seeder never read it.
  const isAround = ({ seeded, hash }: WatchedImage): boolean => seeded !== undefined || hash !== undefined;
  for (const image of missing) if (!isAround(image)) images.delete(image.ref);
  const absent = missing.filter(isAround);
  const suspended = areDeletionsConfirmed
    ? undefined
    : suspendDeletion(absent, all.filter(isAround), { listed: refs.size });
  // Images that are not in the list cannot be read, even if they are not deleted.
  for (const image of absent)
    if (image.stage === 'queued')
      images.put({ ...image, stage: 'skipped', notBeforeMs: 0, reason: 'it is missing in the list of images' });
  return { absent, suspended };
}

/** Decides whether missing images must not be deleted yet, because the list looks wrong. */
function suspendDeletion(
  absent: readonly WatchedImage[],
  known: readonly WatchedImage[],
  { listed }: { readonly listed: number },
): SuspendedDeletion | undefined {
  const because = (reason: string): SuspendedDeletion => ({ images: absent.length, ofKnown: known.length, reason });
  if (absent.length === 0) return undefined;
  // An empty directory may be a file system that is not mounted. For Glance, each image is checked before it is
  // deleted.
  if (listed === 0 && (absent.length > ALWAYS_MISSING || absent.some(({ hash }) => hash === undefined)))
    return because('the list of images is empty');
  const isOthers = ({ visibility }: WatchedImage): boolean => visibility !== 'public' && visibility !== undefined;
  const others = known.filter(isOthers).length;
  if (others >= MIN_ROLE_LOSS && absent.filter(isOthers).length === others)
    return because('no private image is listed any more. The user of Quarry may have lost its role');
  if (absent.length > Math.max(ALWAYS_MISSING, MAX_MISSING_PART * known.length))
    return because(`more than ${Math.round(MAX_MISSING_PART * 100)} % of all images are missing at once`);
  return undefined;
}
