import type { ImageCatalog, ImageKey, ImageRecord, ImageRef, Manifest, PackDescriptor, PackId } from '@quarry/content';
import type { PackCache, PeerId, Signer, Swarm } from '@quarry/content';
import type { Network } from '@quarry/network';
import type { Abortable, Clock, Logger, Random, AbortOptions } from '@quarry/runtime';
import type { Fetcher, TrackerClient } from '@quarry/tracker';
import type { Trust } from '../resolving/usable-records.ts';
import type { GlanceTokens, SecretRequest, SignAnswer, SignRequest } from './sign-messages.ts';

export interface ClusterImagesDeps {
  readonly network: Pick<Network, 'peerId' | 'peers' | 'dial' | 'call' | 'handle'>;
  /** A client that has not started yet. */
  readonly tracker: TrackerClient;
  readonly fetcher: Pick<Fetcher, 'holdings'>;
  readonly cache: Pick<PackCache, 'findPack' | 'access'>;
  readonly catalog: Pick<ImageCatalog, 'findManifest' | 'listRecords' | 'onChange'>;
  readonly signer: Signer;
  readonly trust: Trust;
  /** Called for a peer that has sent wrong data. */
  readonly ban: (peer: PeerId, reason: string) => void;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
}

export interface SignRequester extends Abortable {
  readonly peer: PeerId;
  /** Whether the peer has proved that it knows the digests of all chunks of the signed image. */
  readonly hasSignedContent: () => Promise<boolean>;
}

export interface ImageHandlers {
  /** On a seeder: whether Glance lets these tokens download exactly this image now. An error means no. */
  readonly mayDownload: (request: SecretRequest, options: Abortable) => Promise<boolean>;
  /** Called before this seeder sends a peer the secret of a private image. Must not reject. */
  readonly onSecret?: (peer: PeerId, image: ImageRef, reason: 'token' | 'upload') => Promise<void>;
  /** The tokens of this host's own account for Glance. Undefined: it has none. Must not reject. */
  readonly findOwnTokens: () => Promise<GlanceTokens | undefined>;
  /** The image was tombstoned, here or on another host: delete the records of these publishers. Must not throw. */
  readonly onTombstoned: (
    ref: ImageRef,
    key: ImageKey,
    publishers: readonly Uint8Array[],
    tombstone: { readonly isPurge: boolean },
  ) => void;
  /** This host has connected to a seeder as its tracker, or to itself. Must not throw. */
  readonly onTrustedTracker?: () => void;
  readonly onSignRequest: (request: SignRequest, from: SignRequester) => Promise<SignAnswer>;
  /** A peer has called `reportUpload`. Must not throw. */
  readonly onUpload: (ref: ImageRef) => void;
  /** A peer finds no source for a manifest that a seeder has signed. Must not throw. */
  readonly onNoSource: (record: ImageRecord, peer: PeerId) => void;
}

/** The calls between a host and the seeders that sign its images. */
export interface SeederCalls extends Pick<Swarm, 'awaitSignature' | 'reportNoSource'> {
  /** The seeders that are members or connected, including this host. Each image has one order on all hosts. */
  readonly seedersFor: (ref: ImageRef) => PeerId[];
  /** Rejects like `Network.call`. */
  readonly askSeeder: (seeder: PeerId, request: SignRequest, abortOptions: AbortOptions) => Promise<SignAnswer>;
  /** Asks the seeders to wait for this host's offer, and not to read the image. Repeat it every few seconds. */
  readonly reportUpload: (ref: ImageRef) => void;
  /** Gets the manifest of a record from one host. Undefined if the host does not send it. */
  requestManifest(peer: PeerId, record: ImageRecord, abortOptions: Abortable): Promise<Manifest | undefined>;
  /** Like `requestManifest`. A private pack needs its secret. */
  requestDescriptor(
    peer: PeerId,
    pack: PackId,
    options: Abortable & { readonly secret: Uint8Array | undefined },
  ): Promise<PackDescriptor | undefined>;
}

/** Serves the images of this host, and finds those of others. After `close` every call rejects with SWARM_CLOSED. */
export interface ClusterImages extends SeederCalls, Pick<Swarm, 'findRecords' | 'findManifest' | 'findDescriptor'> {
  /** Reads the catalog, announces its images and serves them. The tracker's client may start before or after it. */
  start(handlers: ImageHandlers): Promise<void>;
  /**
   * The public records of the seeders, or of a few other hosts if there is none. Latest first. No raw images.
   */
  listRecords(options?: AbortOptions): Promise<readonly ImageRecord[]>;
  /**
   * Signs a tombstone for the image and one for its raw image. They are valid for a day. All hosts that have one of
   * the two call `onTombstoned`, including this one. Only the tombstones of a seeder count.
   */
  publishTombstone(key: ImageKey, options?: { readonly isPurge: boolean }): Promise<void>;
  /**
   * Keeps the tokens of a caller in memory while it waits for a seeder, and for ten more minutes. A search sends them to
   * a seeder if it needs the secret.
   */
  readonly noteCaller: (ref: ImageRef, tokens: GlanceTokens) => void;
  /** Whether a known tombstone covers the record. For a key: whether the image has a tombstone. */
  hasTombstone(image: ImageRecord | ImageKey): boolean;
  /** Numbers of topics that this host announces, and of tombstones that it remembers. */
  stats(): { readonly announced: number; readonly tombstones: number };
  close(): void;
}
