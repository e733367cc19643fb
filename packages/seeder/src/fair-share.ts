/** Fair sharing of a seeder's read slots and cache space among projects, so that no tenant can monopolize either. */
import { isPrivate, type WatchedImage } from './watch-state.ts';

/**
 * Returns the project that an image is accounted to, or undefined for public images, which only operators can create.
 */
export function shareOwnerOf({ visibility, owner }: Pick<WatchedImage, 'visibility' | 'owner'>): string | undefined {
  return visibility === 'public' ? undefined : owner;
}

/**
 * Whether the seeder can start on an image alongside those it is already reading. Images that no host has requested are
 * read one at a time, and up to `maxConcurrent` requested images run concurrently. Less urgent images do not count toward
 * the limit of a more urgent one, and tenant images never count toward the limit of an operator image.
 */
export function mayStart(image: WatchedImage, reading: readonly WatchedImage[], maxConcurrent: number): boolean {
  if (urgencyOf(image) === 0) return reading.every((other) => urgencyOf(other) > 0);
  const competing = reading
    .filter((other) => urgencyOf(other) >= urgencyOf(image))
    .filter((other) => shareOwnerOf(image) !== undefined || shareOwnerOf(other) === undefined);
  return competing.length < maxConcurrent;
}

/**
 * Returns 2 for an image that a download is waiting for, 1 for a private image that a host has requested, and otherwise
 * 0. Level 1 covers offers and adoptions of another seeder's signature, which must not queue behind slow reads from the
 * Glance store.
 */
export function urgencyOf(image: WatchedImage): number {
  if (image.isAwaited) return 2;
  return Number(image.isRequested === true && isPrivate(image) && !image.needsBackgroundRead);
}

/**
 * Maximum wait for an announced offer. A busy host chunks a snapshot only after uploading it, but a malicious host
 * could keep announcing an offer indefinitely.
 */
const OFFER_WAIT = { ms: 30 * 60_000, bytesPerSecond: 2 ** 20 };
/**
 * The shorter wait for an offer that applies while a download is waiting for the image. This happens when an instance
 * is unshelved before its former host has sent the offer.
 */
const AWAITED_OFFER_WAIT = { ms: 5000, bytesPerSecond: 16 * 2 ** 20 };

/**
 * Whether a queued image can keep waiting for an offer that a host has announced. Operator images never wait for a
 * host.
 */
export function mayAwaitOffer(image: WatchedImage, wallMs: number): boolean {
  const { ms, bytesPerSecond } = image.isAwaited ? AWAITED_OFFER_WAIT : OFFER_WAIT;
  const maxMs = ms + (1000 * image.imageBytes) / bytesPerSecond;
  return shareOwnerOf(image) !== undefined && wallMs - image.queuedAtMs < maxMs;
}

/**
 * Whether an image must wait for its queued base image. If it were chunked first, the two would share no chunks.
 *
 * Users can name any image as the base, and other images may be waiting for an image in the public dedup scope. To
 * prevent chains of waits, such an image waits only for an operator image that has no base image of its own.
 */
export function followsBase(image: WatchedImage, base: WatchedImage | undefined): base is WatchedImage {
  if (base?.stage !== 'queued' || isPrivate(base) || base.attempts > 1) return false;
  return isPrivate(image) || (shareOwnerOf(base) === undefined && base.baseImage === undefined);
}

/** Read activity per project. Operator images use the key `undefined`. */
export interface Shares {
  /** Number of running reads. */
  readonly running: ReadonlyMap<string | undefined, number>;
  /** Sequence number of each project's most recent read, from a counter shared by all projects. */
  readonly lastTurn: ReadonlyMap<string | undefined, number>;
}

/** Defines the queue order, in which projects are served round-robin. `compareArrivals` breaks ties. */
export function compareTurns(a: WatchedImage, b: WatchedImage, { running, lastTurn }: Shares): number {
  const ranksOf = (image: WatchedImage): readonly number[] => [
    Number(image.attempts > 1),
    -urgencyOf(image),
    running.get(shareOwnerOf(image)) ?? 0,
    -image.priority,
    lastTurn.get(shareOwnerOf(image)) ?? 0,
  ];
  const ofB = ranksOf(b);
  const differences = ranksOf(a).map((rank, at) => rank - (ofB[at] ?? 0));
  return differences.find((difference) => difference !== 0) ?? 0;
}

/** Among images from the same listing, smaller ones come first. */
export function compareArrivals(a: WatchedImage, b: WatchedImage): number {
  return a.queuedAtMs - b.queuedAtMs || a.imageBytes - b.imageBytes;
}

/**
 * Selects the community images to evict from a full cache to free `missingBytes` for `wanted`, starting with the oldest
 * images of the project that uses the most space. Returns an empty list if that would not free enough.
 *
 * A project's images are evicted only to make space for a public image, or for a project that would still use less
 * space afterward. Two projects therefore cannot keep evicting each other.
 */
export function evictedFor(
  wanted: Pick<WatchedImage, 'visibility' | 'owner' | 'imageBytes'>,
  missingBytes: number,
  images: Iterable<WatchedImage>,
): readonly WatchedImage[] {
  if (missingBytes <= 0) return [];
  const shares = new Map<string | undefined, { bytes: number; readonly images: WatchedImage[] }>();
  for (const image of images) {
    const project = shareOwnerOf(image);
    if (image.stage !== 'seeded' || project === undefined || isPrivate(image)) continue;
    const share = shares.get(project) ?? { bytes: 0, images: [] };
    share.bytes += image.imageBytes;
    share.images.push(image);
    shares.set(project, share);
  }
  const project = shareOwnerOf(wanted);
  const ownBytes = project === undefined ? 0 : (shares.get(project)?.bytes ?? 0) + wanted.imageBytes;
  const evicted: WatchedImage[] = [];
  for (let freedBytes = 0; freedBytes < missingBytes;) {
    const largest = shares.values().reduce((a, b) => (b.bytes > a.bytes ? b : a), { bytes: 0, images: [] });
    const image = largest.bytes > ownBytes ? largest.images.shift() : undefined;
    if (!image) return [];
    evicted.push(image);
    largest.bytes -= image.imageBytes;
    freedBytes += image.imageBytes;
  }
  return evicted;
}
