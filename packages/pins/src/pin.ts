/** A pin says: keep this image on this host, for this owner, until this time. */
import type { ImageRecord, ImageRef, ManifestId } from '@quarry/content';

/** The order is part of the protocol. */
export const pinOwners = ['operator', 'prefetch', 'shelve', 'lazy'] as const;
export type PinOwner = (typeof pinOwners)[number];

export interface OwnerRules {
  /** Which other hosts may request the pin. `member`: any host may request it from a seeder. */
  readonly requester: 'none' | 'trusted' | 'member';
  /** Whether all trusted hosts share one pin. Otherwise each requester has its own. */
  readonly isShared: boolean;
  /** A full cache evicts the packs of a weak pin after all others, and the pin then ends. */
  readonly isWeak: boolean;
  /** Whether the pin keeps its packs when the image is deleted. */
  readonly outlivesImage: boolean;
  /** Maximum number of pins on one host. If they are not shared: of each approved host, and of all other hosts. */
  readonly maxPins: number;
}

/** Maximum life of a pin that any member may request. So the pins of a lost host end by themselves. */
export const MAX_MEMBER_LIFE_MS: number = 7 * 86_400_000;

export const ownerRules: Readonly<Record<PinOwner, OwnerRules>> = {
  operator: { requester: 'none', isShared: true, isWeak: false, outlivesImage: false, maxPins: Infinity },
  prefetch: { requester: 'trusted', isShared: true, isWeak: true, outlivesImage: false, maxPins: 4096 },
  shelve: { requester: 'trusted', isShared: true, isWeak: true, outlivesImage: false, maxPins: 8192 },
  lazy: { requester: 'member', isShared: false, isWeak: false, outlivesImage: true, maxPins: 1024 },
};

/** Identifies a pin among those of one requester. */
export interface PinName {
  readonly owner: PinOwner;
  /** An image, or the raw image of one. */
  readonly image: ImageRef;
  readonly manifest: ManifestId;
}

/** Where an instance was shelved. The pins of its snapshot carry this, because the seeder saves nothing. */
export interface ShelvedOn {
  /** Empty: the host is unknown, and the copy has begun at the store. */
  readonly host: string;
  /** The group of that host when the pin was made. Empty: the host waited for approval. */
  readonly group: string;
}

/** A request to make a pin, or to renew it. The record of a private image contains the key of that image. */
export interface WantedPin {
  readonly owner: PinOwner;
  readonly record: ImageRecord;
  /** Time from now until the end of the pin. Infinity: it ends only with the image, or on request. */
  readonly lifeMs: number;
  /** Only for the owner `shelve`. For a renewal, see `renewedHome`. */
  readonly shelvedOn?: ShelvedOn | undefined;
  /** Only for the owner `shelve`: the base image that the snapshot names. Users set it, so it only says where to look. */
  readonly baseImage?: ImageRef | undefined;
}

/**
 * The order is part of the protocol.
 * - `filling`: the host looks for the image or downloads it.
 * - `failed`: the download has failed. The host tries again later, and at the next request.
 * - `refused`: the host has not accepted the pin, or has ended it. The next request is decided again.
 * - `ending`: the host is still removing what the pin has brought.
 */
export const pinStates = ['filling', 'complete', 'failed', 'refused', 'ending'] as const;
export type PinState = (typeof pinStates)[number];

/** Uncompressed bytes of chunks, without zeros. Both are 0 until the host knows the manifest. */
export interface PinProgress {
  readonly wantedBytes: number;
  readonly presentBytes: number;
}

/** A pin as its host reports it. Times are relative, so that clocks need not agree. */
export interface PinStatus extends PinName, PinProgress, Pick<WantedPin, 'shelvedOn'> {
  /** Peer id of the requester. Empty for a shared pin. */
  readonly requester: string;
  readonly state: PinState;
  /** Whether a complete copy still lacks the raw image of its snapshot, or blocks of the base image. */
  readonly isPartial: boolean;
  /** One line for operators: why the pin was refused, has failed or is partial. */
  readonly reason: string;
  /** Time until the end of the pin. Infinity: it has none. */
  readonly lifeMs: number;
}

/** The one call between hosts. It is idempotent. */
export interface PinRequest {
  readonly add: readonly WantedPin[];
  readonly remove: readonly PinName[];
  /** Also reports the caller's other pins. A trusted caller gets all pins of the host. */
  readonly isListing: boolean;
  /** Maximum time for which the host delays its answer while a named pin is `filling` or `ending`. */
  readonly waitMs: number;
}

export interface PinAnswer {
  /** The named pins that exist or were refused, in any order. */
  readonly pins: readonly PinStatus[];
  /** In a listing for a seeder: the size that all copies of shelved snapshots may have. */
  readonly capacityBytes?: number | undefined;
  /** Like `capacityBytes`, for the copies together with the packs of their base images. `pins.maxBytes` does not limit it. */
  readonly capacityWithBasesBytes?: number | undefined;
  /** With `capacityBytes`: whether the copies should move, because the host is being drained or its cache has failed. */
  readonly isVacating?: boolean | undefined;
}

/** A host with a small cache keeps only the changes of a snapshot. They spare the store most. */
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
