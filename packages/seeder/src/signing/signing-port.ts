import type { ImageRecord, ImageRef, Manifest, Origin, OriginImage } from '@quarry/content';
import type { PackReference, PeerId, Swarm } from '@quarry/content';
import type { SeederCalls, Trust } from '@quarry/download';
import type { Downloads } from '@quarry/download/records';
import type { Compute, IngestDeps } from '@quarry/image';
import type { Abortable, AbortOptions, Random } from '@quarry/runtime';
import type { ViewMaker } from '../views/view-maker.ts';

/**
 * Signs images. Laws:
 * - A signed manifest has the bytes of its image: this seeder has compared it with the origin's hash, or with the
 *   origin's bytes if there is no hash, or a seeder has signed it for this hash.
 * - A manifest that exists is used. The seeder cuts an image only if no seeder has signed it and no offer is true.
 * - When `signImage` resolves, this seeder has all chunks.
 */
export interface Signing {
  /** @throws SeederError SEEDER_WITHDRAWN; the errors of `ingestImage` and of the origin; the signal's reason */
  signImage(origin: Origin, image: OriginImage, options: SignOptions): Promise<SignedImage>;
  /** Keeps a signed image and its guest view from eviction. A missing view is made only with `image`. */
  retain(ref: ImageRef, manifest: Manifest, image: OriginImage | undefined): PackReference;
  /**
   * Bytes that were read, received or hashed since the start. Hosts wait while this number grows. So each call adds one
   * while an image waits for the origin's limit, for the end of a pause, or for the guest view of its original.
   */
  workedBytes(): number;
}

export interface SignOptions extends AbortOptions {
  /** The seeder tries the offers in this order. */
  readonly offers?: readonly Offer[] | undefined;
  /** Whether a download waits for the image now. */
  readonly isAwaited?: (() => boolean) | undefined;
  /** Called before at most this many bytes are added to the store. If it rejects, the image is not signed. */
  readonly makeRoom?: ((bytes: number) => Promise<void>) | undefined;
  /** Called with the number of further bytes that were read, received or hashed. */
  readonly onBytes?: ((bytes: number) => void) | undefined;
  /** Called before a buffer from the origin is used. Delays the read until it resolves. */
  readonly pace?: ((bytes: number) => Promise<void>) | undefined;
  /** Called with the position in the origin's image. */
  readonly onProgress?: ((readBytes: number) => void) | undefined;
  /** Called before the image is signed. If it rejects, the image is not signed. */
  readonly confirm?: (() => Promise<void>) | undefined;
  /** As in `IngestOptions`. */
  readonly discardOnFailure?: boolean | undefined;
}

/** A record that a host has signed for an image that it has cut. It proves nothing. */
export interface Offer {
  readonly peer: PeerId;
  readonly record: ImageRecord;
}

export interface SignedImage {
  readonly manifest: Manifest;
  /** `adopted`: a seeder had signed it. `offered`: a host has cut it. `cut`: this seeder has cut it. */
  readonly way: 'adopted' | 'offered' | 'cut';
  /** Bytes of the chunks that this seeder did not have before. */
  readonly newBytes: number;
}

/** The images that are being read from the origin, for `quarry status`. */
export type RunningOriginReads = Set<{ readonly image: string; doneBytes: number; readonly totalBytes: number }>;

/**
 * What this process seeds: one entry for each result of `Signing.retain` until its release. The catalog also has records
 * of files that an earlier process has seeded.
 */
export type SeededImages = Set<{ readonly ref: ImageRef }>;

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
  /** Whether images are served from the files of the origin, without a copy. */
  readonly isInPlace: boolean;
  /** Whether the catalog may lack records. A pack without a record may then still belong to an image. */
  readonly hasLostRecords: () => boolean;
  readonly originReads: RunningOriginReads;
  readonly seededImages: SeededImages;
  readonly viewMaker?: ViewMaker | undefined;
  readonly metrics: IngestMetrics;
}

export interface IngestMetrics {
  count(
    name: 'quarry_ingested_images_total' | 'quarry_ingested_bytes_total',
    amount: number,
    labels?: Readonly<Record<string, string>>,
  ): void;
}
