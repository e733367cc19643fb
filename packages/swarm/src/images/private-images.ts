import { imageKeyOf, imageLocator, imageSecret, publicDomain } from '@quarry/content';
import type { ImageCatalog, ImageKey, ImageRecord, ManifestId, PackStore, Signer, ImageRef } from '@quarry/content';
import type { Clock, Logger, Random } from '@quarry/runtime';
import { peerOfPublicKey } from '../network/addresses.ts';
import { createRequestLimit } from '../network/request-limit.ts';
import type { Network, PeerId } from '../ports/network.ts';
import type { Role } from '../scheduler/fetch-events.ts';
import type { LookupDeps } from '../membership/lookup.ts';
import { createHolding } from './holding.ts';
import type { Holding, HoldingOptions } from './holding.ts';
import { createImageFinder } from './image-finder.ts';
import type { ImageFinder } from './image-finder.ts';
import { createImageNews } from './image-news.ts';
import type { ImageNewsKeeper } from './image-news.ts';
import type { ImagesOptions } from './images-options.ts';
import { createManifestRights, serveTickets, createTicketBox } from './tickets.ts';
import type { ManifestRights, KeptTicket, MayIssue } from './tickets.ts';
import { createRecordIndex, isSameKey, locatorOf } from './record-index.ts';
import { createSealedImages } from './sealed-images.ts';
import type { SealedImages, SealedStore } from './sealed-images.ts';

export interface PrivateImagesDeps {
  readonly network: Network;
  readonly catalog: ImageCatalog;
  readonly store: Pick<PackStore, 'addPack'>;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  /** Undefined: this node issues no tickets. */
  readonly signer: Signer | undefined;
  readonly lookups: LookupDeps;
  /** Role that a node announced. Undefined: the node is unknown. */
  readonly roleOf: (peer: PeerId) => Role | undefined;
  /** This node and all members that it knows. */
  readonly members: () => readonly { readonly peer: PeerId; readonly isSeeder: boolean }[];
  /** Called when images of this node were announced. */
  readonly onAnnounced: () => void;
}

export interface PrivateImagesHandlers extends HoldingOptions {
  /**
   * Decides whether this node issues a ticket for a private image to a node that knows the key of the image.
   * A seeder can ask Glance. Default: yes.
   */
  readonly mayIssue: MayIssue;
  /**
   * Whether this node treats a peer that claims to be a seeder as one. Every node can do so, and a seeder may grant the
   * origin budget and issue tickets. Otherwise the peer is an ordinary node.
   */
  readonly trustsSeeder: (peer: PeerId) => boolean;
  /** Records of an image were withdrawn, here or on another node: delete those of these publishers. Must not throw. */
  readonly onWithdrawn: (ref: ImageRef, key: ImageKey, publishers: readonly Uint8Array[]) => void;
  /**
   * A node that this one does not trust says that an image was deleted. It knows the key of the image, and the records of
   * this node are by other publishers. Nothing was deleted: ask Glance. Must not throw.
   */
  readonly onDoubted: (ref: ImageRef, key: ImageKey) => void;
  /** Keeps the sealed parts of private images for other nodes. Undefined: this node refuses them. */
  readonly sealed: SealedStore | undefined;
}

/** Handles private images: issues tickets for those of this node, and finds those of others with their keys. */
export interface PrivateImages {
  /** Resolves when other nodes can find all images of this node. */
  start(signal: AbortSignal): Promise<void>;
  stop(): void;
  peerReady(peer: PeerId): void;
  readonly findRecords: ImageFinder['find'];
  /** Returns the records without withdrawn images. */
  standing(records: readonly ImageRecord[]): readonly ImageRecord[];
  /**
   * How to request the manifest: from any peer, with a ticket, or not at all. The id of a private manifest is secret,
   * too.
   */
  access(manifest: ManifestId): KeptTicket | 'open' | 'closed';
  readonly rights: ManifestRights;
  /** Whether the publisher is this node, if it is a seeder, or another seeder that it trusts. */
  readonly trustsPublisher: (publicKey: Uint8Array) => boolean;
  withdraw(key: ImageKey): Promise<void>;
  readonly holding: Pick<Holding, 'ask' | 'status' | 'steer'>;
  readonly sealed: Pick<SealedImages, 'share'>;
  readonly figures: ImageNewsKeeper['figures'];
  /** Whether the peer may ask about images now; each call uses up one of its questions. */
  readonly admits: (peer: PeerId) => boolean;
  /** Whether the image was withdrawn from the cluster. */
  readonly isGone: (image: ImageKey) => boolean;
}

export function createPrivateImages(
  deps: PrivateImagesDeps,
  { role, images }: { readonly role: Role; readonly images: ImagesOptions },
  handlers: PrivateImagesHandlers,
): PrivateImages {
  const { network, catalog, clock, random, logger, signer } = deps;
  const tickets = createTicketBox(clock, images);
  const admits = createRequestLimit(clock, { burst: images.ticketBurst, perSecond: images.ticketsPerSecond });
  const index = createRecordIndex({
    catalog,
    publicKey: signer?.publicKey,
    onImage: (image) => news.appeared(image),
  });
  const news = createImageNews(
    {
      network,
      clock,
      logger,
      index,
      admits,
      onAnnounced: deps.onAnnounced,
      trusts: (peer) => handlers.trustsSeeder(peer),
      onGone: ({ ref, key }, publishers, author) => {
        logger.info('an image was withdrawn from the cluster', { image: ref, peer: author });
        handlers.onWithdrawn(ref, key, publishers);
      },
      onDoubted: ({ ref, key }, author) => {
        logger.info(
          'an untrusted host has withdrawn an image. This seeder keeps it until Glance confirms that it was deleted',
          {
            image: ref,
            peer: author,
          },
        );
        handlers.onDoubted(ref, key);
      },
    },
    images,
  );
  const isSeeder = (publicKey: Uint8Array): boolean => {
    if (isSameKey(publicKey, signer?.publicKey)) return role === 'seeder';
    try {
      return deps.roleOf(peerOfPublicKey(publicKey)) === 'seeder';
    } catch {
      return false; // bytes that are no key
    }
  };
  const rights = createManifestRights({ catalog, clock, random, index, news, trustsSigner: isSeeder }, images);
  const stops: (() => void)[] = [];

  /** Whether a peer that this node trusts has withdrawn the image, whoever published it. */
  const isGone = (key: ImageKey): boolean =>
    news.isWithdrawn(
      { locator: imageLocator(key), secret: imageSecret(key) },
      { publisher: new Uint8Array(), publishedAtMs: 0, isPublic: false },
    );
  const isWithdrawn = (record: ImageRecord): boolean => {
    const locator = locatorOf(record);
    const key = imageKeyOf(record);
    if (locator === undefined || key === undefined) return false;
    const isPublic = record.domain === publicDomain;
    return news.isWithdrawn({ locator, secret: imageSecret(key) }, { ...record, isPublic });
  };

  const { connect, ban } = deps.lookups;
  const holding = createHolding({ network, clock, logger, connect, isWithdrawn, admits, ban }, handlers);
  const sealed = createSealedImages({ lookups: deps.lookups, members: deps.members, admits }, handlers);
  const finder = createImageFinder(
    { ...deps, tickets, sealed, isGone, isWithdrawn, announcers: (locator) => news.announcers(locator) },
    images,
  );

  return {
    rights,
    trustsPublisher: isSeeder,
    holding,
    admits,
    isGone,
    sealed,
    async start(signal) {
      if (signer) {
        const serving = { network, catalog, clock, random, logger, signer, index, news, admits };
        stops.push(serveTickets({ ...serving, mayIssue: handlers.mayIssue }, { ...images, role }));
      }
      holding.start();
      sealed.start();
      news.start();
      await index.start(signal);
    },
    stop() {
      index.stop();
      news.stop();
      holding.stop();
      sealed.stop();
      for (const stop of stops.splice(0)) stop();
    },
    peerReady: (peer) => news.peerReady(peer),
    findRecords: (key, where, waiting) => finder.find(key, where, waiting),
    standing: (records) => records.filter((record) => !isWithdrawn(record)),
    access(manifest) {
      const ticket = tickets.find(manifest);
      if (ticket) return ticket;
      return tickets.knows(manifest) || rights.isPrivate(manifest) ? 'closed' : 'open';
    },
    withdraw(key) {
      return news.withdraw(imageLocator(key), imageSecret(key));
    },
    get figures() {
      return news.figures;
    },
  };
}
