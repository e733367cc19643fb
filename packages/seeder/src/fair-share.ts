/** Decides how projects share the reads and the disk of a seeder, so that no user can take all of either. */
import { isPrivate, type WatchedImage } from './watch-state.ts';

/** The project whose share an image uses. Undefined for public images, which only operators can create. */
export function shareOwnerOf({ visibility, owner }: Pick<WatchedImage, 'visibility' | 'owner'>): string | undefined {
  return visibility === 'public' ? undefined : owner;
}

/**
 * Whether work on an image may start beside the running ones. Images that no host has requested are read one at a time.
 * At most `maxAtOnce` requested images run together. An image does not count against a more urgent one, and the images
 * of projects never count against one of the operator.
 */
export function mayStart(image: WatchedImage, reading: readonly WatchedImage[], maxAtOnce: number): boolean {
  if (urgencyOf(image) === 0) return reading.every((other) => urgencyOf(other) > 0);
  const rivals = reading
    .filter((other) => urgencyOf(other) >= urgencyOf(image))
    .filter((other) => shareOwnerOf(image) !== undefined || shareOwnerOf(other) === undefined);
  return rivals.length < maxAtOnce;
}

/** A waiting download comes first. Then come offers and adoptions, which must not wait for slow reads of the store. */
export function urgencyOf(image: WatchedImage): number {
  if (image.isAwaited) return 2;
  return Number(image.isRequested === true && isPrivate(image));
}

/** A busy host cuts a snapshot only after its upload. A hostile host can claim that for ever. */
const OFFER_WAIT = { ms: 30 * 60_000, bytesPerSecond: 2 ** 20 };
/** An instance can be unshelved before its host has made the offer. */
const AWAITED_OFFER_WAIT = { ms: 5000, bytesPerSecond: 16 * 2 ** 20 };

/** Whether a queued image may wait for the offer that a host has promised. The operator's images wait for no host. */
export function mayAwaitOffer(image: WatchedImage, wallMs: number): boolean {
  const { ms, bytesPerSecond } = image.isAwaited ? AWAITED_OFFER_WAIT : OFFER_WAIT;
  const maxMs = ms + (1000 * image.imageBytes) / bytesPerSecond;
  return shareOwnerOf(image) !== undefined && wallMs - image.queuedAtMs < maxMs;
}

/**
 * Whether an image waits for its queued base image. If it were cut first, the two would share no chunks. A user can name
 * any base image, so an image that others may wait for waits only for one of the operator that names none.
 */
export function followsBase(image: WatchedImage, base: WatchedImage | undefined): base is WatchedImage {
  if (base?.stage !== 'queued' || isPrivate(base) || base.attempts > 1) return false;
  return isPrivate(image) || (shareOwnerOf(base) === undefined && base.baseImage === undefined);
}

/** The reads of each project so far. The operator's images are under `undefined`. */
export interface Shares {
  /** Number of running reads. */
  readonly running: ReadonlyMap<string | undefined, number>;
  /** The number of the project's last read, counted over all projects. */
  readonly lastTurn: ReadonlyMap<string | undefined, number>;
}

/** The order of the queue. Projects take turns, and within one list small images come before a large one. */
export function isBefore(a: WatchedImage, b: WatchedImage, { running, lastTurn }: Shares): boolean {
  const ranksOf = (image: WatchedImage): readonly number[] => [
    Number(image.attempts > 1),
    -urgencyOf(image),
    running.get(shareOwnerOf(image)) ?? 0,
    -image.priority,
    lastTurn.get(shareOwnerOf(image)) ?? 0,
    image.queuedAtMs,
    image.imageBytes,
  ];
  const ofB = ranksOf(b);
  const differences = ranksOf(a).map((rank, at) => rank - (ofB[at] ?? 0));
  return (differences.find((difference) => difference !== 0) ?? 0) < 0;
}

/**
 * Selects community images that give up `missingBytes` of a full cache for `wanted`: the oldest ones of the project that
 * has the most. A project's images are evicted only for public images, and for projects that would still have less.
 * So two projects never evict each other in turn. Returns no image if that frees too little.
 */
export function evictedFor(
  wanted: Pick<WatchedImage, 'visibility' | 'owner' | 'imageBytes'>,
  missingBytes: number,
  images: readonly WatchedImage[],
): readonly WatchedImage[] {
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
  for (let freedBytes = 0; freedBytes < missingBytes; ) {
    const largest = shares.values().reduce((a, b) => (b.bytes > a.bytes ? b : a), { bytes: 0, images: [] });
    const image = largest.bytes > ownBytes ? largest.images.shift() : undefined;
    if (!image) return [];
    evicted.push(image);
    largest.bytes -= image.imageBytes;
    freedBytes += image.imageBytes;
  }
  return evicted;
}
