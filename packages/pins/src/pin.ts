/** A pin instructs a host to retain an image on behalf of an owner until a given time. */
import type { ImageRecord, ImageRef, ManifestId } from '@quarry/content';

/** The order of these values is part of the wire protocol. */
export const pinOwners = ['operator', 'prefetch', 'shelve', 'lazy'] as const;
export type PinOwner = (typeof pinOwners)[number];

export interface OwnerRules {
  /**
   * Which remote hosts can request the pin: none, only seeders (`trusted`), or any host (`member`). Only a seeder
   * accepts a `member` pin.
   */
  readonly requester: 'none' | 'trusted' | 'member';
  /** Whether all trusted hosts share a single pin. Otherwise each requester has a separate pin. */
  readonly isShared: boolean;
  /**
   * A full cache can evict the packs of a weak pin, but only after all unpinned packs. The eviction removes the pin.
   */
  readonly isWeak: boolean;
  /** Whether the pin retains its packs after the image is deleted. */
  readonly outlivesImage: boolean;
  /**
   * Maximum number of pins on one host. For unshared pins, the limit applies to each approved requester separately, and
   * to all other requesters combined.
   */
  readonly maxPins: number;
}

/** Maximum lifetime of a pin that any member can request, so that the pins of a lost host eventually expire. */
export const MAX_MEMBER_LIFETIME_MS: number = 7 * 86_400_000;

export const ownerRules: Readonly<Record<PinOwner, OwnerRules>> = {
  operator: { requester: 'none', isShared: true, isWeak: false, outlivesImage: false, maxPins: Infinity },
  prefetch: { requester: 'trusted', isShared: true, isWeak: true, outlivesImage: false, maxPins: 4096 },
  shelve: { requester: 'trusted', isShared: true, isWeak: true, outlivesImage: false, maxPins: 8192 },
  lazy: { requester: 'member', isShared: false, isWeak: false, outlivesImage: true, maxPins: 1024 },
};

/** Identifies a pin among those of one requester. */
export interface PinName {
  readonly owner: PinOwner;
  /** An image or a raw image. */
  readonly image: ImageRef;
  readonly manifest: ManifestId;
}

/**
 * Where an instance was shelved. This is stored in the snapshot's pins on the hosts, because seeders do not persist pin
 * listings.
 */
export interface ShelvedOn {
  /** The shelving host. Empty if it is unknown and the replica was created from the Glance store. */
  readonly host: string;
  /** The shelving host's group when the pin was created. Empty if the host was awaiting approval. */
  readonly group: string;
}

/** A request to create or renew a pin. For a private image, `record` contains the image's key. */
export interface WantedPin {
  readonly owner: PinOwner;
  readonly record: ImageRecord;
  /** Time until the pin expires. With Infinity, the pin lasts until it is removed or the image is deleted. */
  readonly lifeMs: number;
  /** Only for `shelve` pins. See `renewedHome` for how a renewal updates it. */
  readonly shelvedOn?: ShelvedOn | undefined;
  /**
   * Only for `shelve` pins: the base image that the snapshot refers to. Users control this value, so it is only a hint.
   */
  readonly baseImage?: ImageRef | undefined;
}

/**
 * The order of these values is part of the wire protocol.
 * - `filling`: the host is locating or downloading the image.
 * - `failed`: the download failed. The host retries later, and on the next request.
 * - `refused`: the host rejected or removed the pin. The next request is evaluated from scratch.
 * - `ending`: the host is still cleaning up the pin's data.
 */
export const pinStates = ['filling', 'complete', 'failed', 'refused', 'ending'] as const;
export type PinState = (typeof pinStates)[number];

/** Uncompressed chunk bytes, excluding zeros. Both values are 0 until the host has the manifest. */
export interface PinProgress {
  readonly wantedBytes: number;
  readonly presentBytes: number;
}

/** A pin as reported by its host. Times are relative, so clocks do not have to be synchronized. */
export interface PinStatus extends PinName, PinProgress, Pick<WantedPin, 'shelvedOn'> {
  /** The requester's peer ID, or empty for a shared pin. */
  readonly requester: string;
  readonly state: PinState;
  /** Whether a `complete` replica is still missing the snapshot's raw image or blocks of the base image. */
  readonly isPartial: boolean;
  /** A one-line explanation for operators of why the pin was refused, failed or is partial. */
  readonly reason: string;
  /** Time until the pin expires, or Infinity if it never does. */
  readonly lifeMs: number;
}

/** The request of the `pin` call, which covers all pin operations between hosts. It is idempotent. */
export interface PinRequest {
  readonly add: readonly WantedPin[];
  readonly remove: readonly PinName[];
  /** Whether the response also lists the caller's other pins. A trusted caller receives all pins on the host. */
  readonly isListing: boolean;
  /** How long the host can delay its response while a pin in this request is `filling` or `ending`. */
  readonly waitMs: number;
}

export interface PinAnswer {
  /** The status of each pin in the request that exists or was refused, in no particular order. */
  readonly pins: readonly PinStatus[];
  /** The total capacity for replicas of shelved snapshots. Set only in a listing for a seeder. */
  readonly capacityBytes?: number | undefined;
  /** Like `capacityBytes`, but for replicas plus the packs of their base images. Not limited by `pins.maxBytes`. */
  readonly capacityWithBasesBytes?: number | undefined;
  /**
   * Whether replicas should move off this host, because it is draining or its cache has failed. Set together with
   * `capacityBytes`.
   */
  readonly isVacating?: boolean | undefined;
}

/**
 * Whether a replica should include its base image. A host with a small cache retains only the snapshot's changed
 * blocks, because caching those saves the most reads from the Glance store.
 */
export function keepsBase(baseBytes: number, capacityWithBasesBytes: number): boolean {
  return baseBytes <= capacityWithBasesBytes / 2;
}

export function nameOfPin({ owner, record }: Pick<WantedPin, 'owner' | 'record'>): PinName {
  return { owner, image: record.ref, manifest: record.manifest };
}

export function isSamePin(a: PinName, b: PinName): boolean {
  return a.owner === b.owner && a.image === b.image && a.manifest === b.manifest;
}

export function refusedStatus(pin: PinName & Pick<PinStatus, 'requester'>, reason: string): PinStatus {
  const { owner, image, manifest, requester } = pin;
  const nothing = { wantedBytes: 0, presentBytes: 0, isPartial: false, lifeMs: 1 };
  return { owner, image, manifest, requester, state: 'refused', reason, ...nothing };
}
