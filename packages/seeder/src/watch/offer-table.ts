import { asImage, type ImageRef, type PeerId } from '@quarry/content';
import { createExpiringMap } from '@quarry/runtime';
import type { Abortable, Clock } from '@quarry/runtime';
import { mayAwaitOffer, shareOwnerOf } from '../fair-share.ts';
import type { Offer } from '../signing/signing-port.ts';
import type { WatchedImage } from '../watch-state.ts';

/** Tracks the offers received for queued images, and those that hosts have announced. */
export interface OfferTable {
  /**
   * Stores an offer for as long as its image is queued. Returns false if the host has already offered the image, or the
   * image has the maximum number of offers.
   */
  readonly add: (offer: Offer) => boolean;
  /** Reports that a host is chunking the image and will offer it. */
  readonly noteUpload: (ref: ImageRef) => void;
  /** Whether the image has no offer yet and should wait for one. */
  readonly isExpected: (image: WatchedImage) => boolean;
  /** Whether an offer from this host was recently removed because its image left the queue. */
  wasTried(ref: ImageRef, peer: PeerId): boolean;
  /** Returns the offers for an image, oldest first. */
  find(ref: ImageRef): readonly Offer[];
  /** Removes the offers for the images selected by `which`. */
  remove(which: (ref: ImageRef) => boolean): void;
}

/** Maximum number of hosts whose offers are tried per image, which bounds the work that forged offers can cause. */
const MAX_OFFERS = 3;
/** Offers are not persisted, so after a restart hosts are given this long to reconnect and resend them. */
const REPEAT_OFFERS_MS = 15_000;
/** How long an upload report remains valid. Hosts resend it every five seconds. */
const UPLOAD_REPORT_MS = 20_000;
const MAX_UPLOADS = 65_536;
const TRIED = { keepMs: 600_000, maxWeight: 65_536 };

export function createOfferTable(
  clock: Clock,
  { isRestart, signal }: Abortable & { readonly isRestart: boolean },
): OfferTable {
  const offers = new Map<ImageRef, readonly Offer[]>();
  const repeatedAtMs = isRestart ? clock.now() + REPEAT_OFFERS_MS : -Infinity;
  const uploads = createExpiringMap<ImageRef, true>(clock, { keepMs: UPLOAD_REPORT_MS, maxWeight: MAX_UPLOADS });
  const tried = createExpiringMap<string, true>(clock, TRIED);
  for (const memory of [uploads, tried]) signal.addEventListener('abort', memory.clear);

  return {
    add(offer) {
      const { ref } = asImage(offer.record);
      const known = offers.get(ref) ?? [];
      if (known.length >= MAX_OFFERS || known.some(({ peer }) => peer === offer.peer)) return false;
      offers.set(ref, [...known, offer]);
      return true;
    },
    noteUpload: (ref) => void uploads.set(ref, true),
    isExpected(image) {
      if (offers.has(image.ref)) return false;
      if (uploads.get(image.ref) && mayAwaitOffer(image, clock.wallMs())) return true;
      return clock.now() < repeatedAtMs && shareOwnerOf(image) !== undefined && image.isAwaited !== true;
    },
    find: (ref) => offers.get(ref) ?? [],
    wasTried: (ref, peer) => tried.get(`${ref} ${peer}`) === true,
    remove(which) {
      for (const ref of offers.keys().filter(which)) {
        for (const { peer } of offers.get(ref) ?? []) tried.set(`${ref} ${peer}`, true);
        offers.delete(ref);
      }
    },
  };
}
