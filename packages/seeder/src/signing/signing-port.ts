import type { DedupScope, ImageRecord, ImageRef, Manifest, Origin, OriginImage } from '@quarry/content';
import type { PackReference, PeerId, Swarm } from '@quarry/content';
import type { SeederCalls, Trust } from '@quarry/download';
import type { Downloads } from '@quarry/download/records';
import type { Compute, IngestDeps } from '@quarry/image';
import type { Abortable, AbortOptions, Random } from '@quarry/runtime';
import type { RawImageMaker } from '../raw-images/raw-image-port.ts';
import type { Slack } from './slack.ts';

/**
 * Signs images. Laws:
 * - A signed manifest has the bytes of its image: this seeder has compared it with the origin's hash, or with the
 *   origin's bytes if there is no hash, or a seeder has signed it for this hash.
 * - A manifest that exists is used. The seeder cuts the origin's image only if no seeder has signed it and no offer is true.
 * - When `signImage` resolves, this seeder has the record, the manifest and all descriptors. It has all chunks if the
 *   demand is `kept`, or if it has read the origin.
 * - Unless the demand is `kept`, a true offer or another seeder's signature needs no read of the image. It needs no
 *   room either, except for an offer with unknown public packs.
 */
export interface Signing {
  /** @throws SeederError SEEDER_WITHDRAWN, SEEDER_NO_SPACE, SEEDER_NOT_NEEDED; as `ingestImage` and the origin */
  signImage(origin: Origin, image: OriginImage, options: SignOptions): Promise<SignedImage>;
  /** Keeps a signed image and its raw image from eviction. A missing raw image is made only with `image`. */
  retain(ref: ImageRef, manifest: Manifest, image: OriginImage | undefined): PackReference;
  /** Bytes that were read, received or hashed since the start. Hosts wait while this number grows. */
  workedBytes(): number;
  /** The images that are being signed. */
  readonly running: ReadonlyMap<ImageRef, Readonly<SignProgress>>;
  /** The final `SignProgress.storeBytes` of the images that were signed last. */
  readonly lastStoreBytes: ReadonlyMap<ImageRef, number>;
}

export interface SignProgress {
  /** By how much this image will still raise `workedBytes`. */
  leftBytes: number;
  /** Bytes of the image that have come from the origin. */
  storeBytes: number;
  /** Since when the origin owes the next bytes, by `Clock.now`. Undefined: the seeder does not wait for it. */
  askedStoreAtMs: number | undefined;
  /** Whether it waits for the origin's limit or for a raw image. */
  isQueued: boolean;
}

/**
 * The demand decides what the read of an image from the origin may cost.
 * - `kept`: the seeder must have all chunks. It evicts others for them.
 * - `awaited`: a host waits for the signature. A read must also deliver the image, so it evicts other chunks.
 * - `speculative`: a host may need the image later. A read takes only free room.
 * - `none`: the origin is not read, and a running read ends.
 */
export type Demand = 'kept' | 'awaited' | 'speculative' | 'none';

/** The room in the cache for one image. Its size is that of the chunks which the cache does not count yet. */
export interface Reservation {
  /** Replaces the reservation by one of this size. @throws SeederError SEEDER_NO_SPACE */
  reserve(bytes: number, options: { readonly mayEvict: boolean }): Promise<void>;
  /** Lowers the reservation to at most this size. */
  shrink(bytes: number): void;
}

export interface SignOptions extends AbortOptions {
  /** The seeder tries the offers in this order. */
  readonly offers?: readonly Offer[] | undefined;
  /** If an offer is late and no host waits, the call rejects with SEEDER_OFFER_TIMEOUT instead of reading the origin. */
  readonly mayRetryOffers?: boolean | undefined;
  /** Whether a download or a prefetch waits for the image now. */
  readonly isAwaited?: (() => boolean) | undefined;
  /** Whether a download waits for it, so that its read takes no turn. See `ReadTurns`. */
  readonly hasDownload?: (() => boolean) | undefined;
  /** The demand can change while the image is signed. Default: `kept`. */
  readonly demand?: (() => Demand) | undefined;
  /** Default: there is room for any image. */
  readonly space?: Reservation | undefined;
  /** The room that an earlier read has asked for, in the details of its SEEDER_NO_SPACE. */
  readonly minSpaceBytes?: number | undefined;
  /** Called before a buffer from the origin is used. Delays the read until it resolves. */
  readonly pace?: ((bytes: number) => Promise<void>) | undefined;
  /** Called with the position in the origin's image. */
  readonly onProgress?: ((readBytes: number) => void) | undefined;
  /** Called before the image is signed. If it rejects, the image is not signed. */
  readonly confirm?: (() => Promise<void>) | undefined;
  /** As in `IngestOptions`. */
  readonly discardOnFailure?: boolean | undefined;
}

/** One call of `signImage`. */
export interface Job extends Omit<SignOptions, 'signal'>, Abortable {
  readonly origin: Origin;
  readonly image: OriginImage & { readonly dedupScope: DedupScope };
  readonly demand: () => Demand;
  readonly slack: Slack;
  readonly progress: SignProgress;
  /** Counts further bytes for `workedBytes`. */
  readonly onBytes: (bytes: number) => void;
  /** Runs a read of the origin. See `ReadTurns`. */
  readonly inTurn: <T>(read: () => Promise<T>) => Promise<T>;
}

/** A record that a host has signed for an image that it has cut. It proves nothing. */
export interface Offer {
  readonly peer: PeerId;
  readonly record: ImageRecord;
}

export interface SignedImage {
  readonly manifest: Manifest;
  /** `adopted`: a seeder had signed it. `offered`: it came from hosts. `cut`: it came from the origin. */
  readonly method: 'adopted' | 'offered' | 'chunked';
  /** Bytes of the chunks that this seeder did not have before. */
  readonly newBytes: number;
}

/** The images that are being read from the origin, for `quarry status`. */
export type RunningOriginReads = Set<{ readonly image: string; doneBytes: number; readonly totalBytes: number }>;

/** The parts with which a seeder takes over a manifest from another host. */
export interface AdoptDeps extends IngestDeps {
  readonly downloads: Downloads;
  readonly compute: Compute;
  readonly random: Random;
  readonly trust: Trust;
  readonly swarm: Pick<Swarm, 'findRecords' | 'findManifest' | 'findDescriptor' | 'fetch'> &
    Pick<SeederCalls, 'requestManifest' | 'requestDescriptor'>;
  /** Resolves to whether another host is connected. After a start it waits a moment for the other seeders. */
  readonly hasPeers: (abortOptions: Abortable) => Promise<boolean>;
}

export interface SigningDeps extends AdoptDeps {
  readonly originReads: RunningOriginReads;
  readonly rawImageMaker?: RawImageMaker | undefined;
  readonly metrics: IngestMetrics;
}

export interface IngestMetrics {
  count(
    name: 'quarry_ingested_images_total' | 'quarry_ingested_bytes_total',
    amount: number,
    labels?: Readonly<Record<string, string>>,
  ): void;
}
