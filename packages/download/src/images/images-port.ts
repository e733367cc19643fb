import type { ImageCatalog, ImageKey, ImageRecord, ImageRef, Manifest, PackDescriptor, PackId } from '@quarry/content';
import type { PackCache, PeerId, Signer, Swarm, TombstoneKind } from '@quarry/content';
import type { Network } from '@quarry/network';
import type { Abortable, Clock, Logger, Random, AbortOptions } from '@quarry/runtime';
import type { Fetcher, TrackerClient } from '@quarry/tracker';
import type { Trust } from '../resolving/usable-records.ts';
import type { GlanceTokens, SecretRequest, SignAnswer, SignRequest } from './sign-messages.ts';

export interface ClusterImagesDeps {
  readonly network: Pick<Network, 'peerId' | 'peers' | 'dial' | 'call' | 'handle'>;
  /** A tracker client that has not been started yet. */
  readonly tracker: TrackerClient;
  readonly fetcher: Pick<Fetcher, 'holdings'>;
  readonly cache: Pick<PackCache, 'findPack' | 'access'>;
  readonly catalog: Pick<ImageCatalog, 'findManifest' | 'listRecords' | 'onChange'>;
  readonly signer: Signer;
  readonly trust: Trust;
  /** Called to ban a peer that sent invalid data. */
  readonly ban: (peer: PeerId, reason: string) => void;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
}

export interface SignRequester extends Abortable {
  readonly peer: PeerId;
  /** Whether the peer has proven that it knows the digests of all chunks of the signed image. */
  readonly hasSignedContent: () => Promise<boolean>;
}

export interface ImageHandlers {
  /**
   * Called on a seeder to check whether Glance currently allows these tokens to download exactly this image. An error
   * counts as a denial.
   */
  readonly mayDownload: (request: SecretRequest, options: Abortable) => Promise<boolean>;
  /** Called before this seeder sends the secret of a private image to a peer. Must not reject. */
  readonly onSecret?: (peer: PeerId, image: ImageRef, reason: 'token' | 'upload') => Promise<void>;
  /** Returns the tokens of this host's own Glance account, or undefined if it has no account. Must not reject. */
  readonly findOwnTokens: () => Promise<GlanceTokens | undefined>;
  /** Whether an operator's purge covers the record, which then counts as tombstoned for good. */
  readonly isPurged?: (record: ImageRecord) => boolean;
  /** Whether peers must not receive this local record yet, because the image may have stopped being public. */
  readonly isWithheld?: (record: ImageRecord) => boolean;
  /**
   * Called when an image was tombstoned on any host. The handler deletes the records of the given publishers, and must
   * not throw.
   */
  readonly onTombstoned: (
    ref: ImageRef,
    key: ImageKey,
    publishers: readonly Uint8Array[],
    tombstone: TombstoneKind,
  ) => void;
  /**
   * Called when this host has connected to a trusted tracker: one that runs on a seeder or on this host. Must not
   * throw.
   */
  readonly onTrustedTracker?: () => void;
  readonly onSignRequest: (request: SignRequest, from: SignRequester) => Promise<SignAnswer>;
  /** Called when a peer reports an upload with `reportUpload`. Must not throw. */
  readonly onUpload: (ref: ImageRef) => void;
  /** Called when a peer cannot find a source for the chunks of a signed manifest. Must not throw. */
  readonly onNoSource: (record: ImageRecord, peer: PeerId) => void;
}

/** The RPCs between a host and the seeders that sign its images. */
export interface SeederCalls extends Pick<Swarm, 'awaitSignature' | 'reportNoSource'> {
  /**
   * Returns the seeders that are cluster members or connected peers, including this host. For a given image, the order
   * is the same on all hosts.
   */
  readonly seedersFor: (ref: ImageRef) => PeerId[];
  /** Sends a signing request to one seeder. Rejects with the errors of `Network.call`. */
  readonly askSeeder: (seeder: PeerId, request: SignRequest, abortOptions: AbortOptions) => Promise<SignAnswer>;
  /**
   * Tells the seeders to wait for this host's offer instead of reading the image from Glance. Must be repeated every
   * few seconds.
   */
  readonly reportUpload: (ref: ImageRef) => void;
  /** Asks a seeder to sign the private base image of a snapshot in the background. Does not wait for the response. */
  readonly reportUnsignedBase: (key: ImageKey) => void;
  /** Requests a record's manifest from one host. Returns undefined if the host does not provide it. */
  requestManifest(peer: PeerId, record: ImageRecord, abortOptions: Abortable): Promise<Manifest | undefined>;
  /** Like `requestManifest`, but for a pack descriptor. A private pack requires its secret. */
  requestDescriptor(
    peer: PeerId,
    pack: PackId,
    options: Abortable & { readonly secret: Uint8Array | undefined },
  ): Promise<PackDescriptor | undefined>;
}

/**
 * Serves this host's images to peers and looks up images on other hosts. After `close`, every call rejects with
 * SWARM_CLOSED.
 */
export interface ClusterImages extends SeederCalls, Pick<Swarm, 'findRecords' | 'findManifest' | 'findDescriptor'> {
  /**
   * Reads the catalog, announces its images and starts serving them. The tracker client can be started before or after
   * this call.
   */
  start(handlers: ImageHandlers): Promise<void>;
  /**
   * Lists the public image records of the seeders, or of a few other hosts if there is no seeder. The result is sorted
   * newest first and excludes raw images.
   */
  listRecords(options?: AbortOptions): Promise<readonly ImageRecord[]>;
  /**
   * Signs tombstones for the image and for its raw image, valid for one day. Every host that has either image calls
   * `onTombstoned`, including this host. Only tombstones signed by a seeder are honored.
   */
  publishTombstone(key: ImageKey, kind?: TombstoneKind): Promise<void>;
  /**
   * Holds a caller's tokens in memory while the caller waits for a seeder, and for ten minutes afterwards. A search
   * sends them to a seeder if it needs the image's secret.
   */
  readonly noteCaller: (ref: ImageRef, tokens: GlanceTokens) => void;
  /** Whether a known tombstone covers the record or, given a key, whether the image has a tombstone. */
  hasTombstone(image: ImageRecord | ImageKey): boolean;
  /** Returns the number of topics that this host announces and the number of tombstones that it remembers. */
  stats(): { readonly announced: number; readonly tombstones: number };
  close(): void;
}
