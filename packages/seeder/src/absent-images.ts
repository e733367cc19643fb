/** Determines which images a full listing shows as deleted, and whether that listing is trustworthy. */
import type { ImageRef } from '@quarry/content';
import type { ImageIndex } from './image-index.ts';
import type { WatchedImage } from './watch-state.ts';

export interface SuspendedDeletion {
  readonly images: number;
  /** Number of images that the seeder knew of before this listing. */
  readonly ofKnown: number;
  /** Explanation shown to operators. */
  readonly reason: string;
}

/**
 * Largest fraction of the seeded images that can go missing from a single listing. Beyond that the seeder deletes none
 * of them, because its Glance account may have lost its role.
 */
const MAX_MISSING_FRACTION = 0.2;
/**
 * Number of missing images that is always tolerated, because a percentage of a small catalog would be less than one
 * image.
 */
const MISSING_ALLOWANCE = 10;
/** Minimum number of non-public images whose simultaneous disappearance suggests that the account has lost its role. */
const MIN_ROLE_LOSS = 4;

/** Finds the known images that are missing from a full listing, and updates their entries in `images`. */
export function findAbsent(
  images: ImageIndex,
  refs: ReadonlySet<ImageRef>,
  { wallMs, areDeletionsConfirmed }: { readonly wallMs: number; readonly areDeletionsConfirmed: boolean },
): { readonly absent: readonly WatchedImage[]; readonly suspended: SuspendedDeletion | undefined } {
  const all = [...images.all.values()];
  // An image that a host requested after the listing started can be too new to appear in it.
  const missing = all.filter(
    ({ ref, queuedAtMs, isRequested }) => !refs.has(ref) && !(isRequested && queuedAtMs > wallMs),
  );
  // Other nodes may have cached any image that has a hash, even if this seeder never read it.
  const mayBeCached = ({ seeded, hash }: WatchedImage): boolean => seeded !== undefined || hash !== undefined;
  for (const image of missing) if (!mayBeCached(image)) images.delete(image.ref);
  const absent = missing.filter(mayBeCached);
  const suspended = areDeletionsConfirmed
    ? undefined
    : suspendDeletion(absent, all.filter(mayBeCached), { listed: refs.size });
  // An unlisted image cannot be read even if it still exists, so remove it from the queue.
  for (const image of absent)
    if (image.stage === 'queued')
      images.put({
        ...image,
        stage: 'skipped',
        notBeforeMs: 0,
        reason: "the image is missing from the origin's image list",
      });
  return { absent, suspended };
}

/** Decides whether to suspend the deletion of missing images because the listing looks suspicious. */
function suspendDeletion(
  absent: readonly WatchedImage[],
  known: readonly WatchedImage[],
  { listed }: { readonly listed: number },
): SuspendedDeletion | undefined {
  const because = (reason: string): SuspendedDeletion => ({ images: absent.length, ofKnown: known.length, reason });
  if (absent.length === 0) return undefined;
  // An empty directory origin may just be an unmounted file system. Glance images, which have a hash, are checked
  // individually before they are deleted.
  if (listed === 0 && (absent.length > MISSING_ALLOWANCE || absent.some(({ hash }) => hash === undefined)))
    return because('the image list is empty');
  const isNonPublic = ({ visibility }: WatchedImage): boolean => visibility !== 'public' && visibility !== undefined;
  const others = known.filter(isNonPublic).length;
  if (others >= MIN_ROLE_LOSS && absent.filter(isNonPublic).length === others)
    return because("all private images have disappeared from the list. Quarry's account may have lost its role");
  if (absent.length > Math.max(MISSING_ALLOWANCE, MAX_MISSING_FRACTION * known.length))
    return because(`more than ${Math.round(MAX_MISSING_FRACTION * 100)}% of all images went missing at the same time`);
  return undefined;
}
