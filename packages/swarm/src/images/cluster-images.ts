import { imageKeyOf, imageLocator, imageSecret, publicDomain } from '@quarry/content';
import type {
  ImageKey,
  ImageRecord,
  ManifestId,
  PeerId,
  Signer,
  ImageRef,
  ImageLocator,
  ImageReads,
  ImageParts,
} from '@quarry/content';
import { peerOfPublicKey } from '../network/addresses.ts';
import { createRequestLimit } from '../peer-limits.ts';
import type { Role } from '../scheduler/fetch-events.ts';
import type { LookupWaiting } from '../membership/lookup.ts';
import { serveHolding } from './holding.ts';
import type { HoldingOptions } from './holding.ts';
import { createImageFinder } from './image-finder.ts';
import type { ImageFinder } from './image-finder.ts';
import { createImageNews } from './image-news.ts';
import type { ImageNewsKeeper } from './image-news.ts';
import type { ImagesOptions, ImageDeps } from './image-deps.ts';
import { createManifestRights, serveTickets, createTicketBox } from './tickets.ts';
import type { ManifestRights, KeptTicket, MayIssue } from './tickets.ts';
import { createRecordIndex, isSameKey, locatorOf } from './record-index.ts';
import { shareSealed, serveSealed } from './sealed-images.ts';
import type { SealedStore } from './sealed-images.ts';
import { serveRecords, listRecords } from './public-records.ts';
import { createImageReaders } from './image-readers.ts';

export interface ClusterImagesDeps extends Omit<ImageDeps, 'admits'> {
  /** Undefined: this node issues no tickets. */
  readonly signer: Signer | undefined;
  /** Role that a node announced. Undefined: the node is unknown. */
  readonly roleOf: (peer: PeerId) => Role | undefined;
  /** Whether the cluster has an origin budget. */
  readonly isLimited: () => boolean;
  /** Called when images of this node were announced. */
  readonly onAnnounced: () => void;
}

export interface ClusterImagesHandlers extends HoldingOptions {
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
   * An untrusted node that knows the key of an image announces its deletion. It did not publish the records that this
   * node has, so nothing was deleted. The handler should ask Glance, and must not throw.
   */
  readonly onDoubted: (ref: ImageRef, key: ImageKey) => void;
  /** Keeps the sealed parts of private images for other nodes. Undefined: this node refuses them. */
  readonly sealed: SealedStore | undefined;
}

/** Serves the images of this node, and finds those of others. Private ones need their key, and then a ticket. */
export interface ClusterImages extends Pick<ImageReads, 'awaitTurn'> {
  /** Resolves when other nodes can find all images of this node. */
  start(): Promise<void>;
  peerReady(peer: PeerId): void;
  readonly findRecords: ImageFinder;
  listRecords(waiting: LookupWaiting): Promise<readonly ImageRecord[]>;
  /**
   * How to request the manifest: from any peer, with a ticket, or not at all. The id of a private manifest is secret,
   * too.
   */
  access(manifest: ManifestId): KeptTicket | 'open' | 'closed';
  readonly rights: ManifestRights;
  withdraw(key: ImageKey): Promise<void>;
  shareSealed(parts: ImageParts, waiting: LookupWaiting): Promise<number>;
  readonly figures: ImageNewsKeeper['figures'];
}

export function createClusterImages(
  base: ClusterImagesDeps,
  { role, images }: { readonly role: Role; readonly images: ImagesOptions },
  handlers: ClusterImagesHandlers,
): ClusterImages {
  const { catalog, clock, logger, signer } = base;
  const tickets = createTicketBox(clock);
  const admits = createRequestLimit(clock, { burst: images.ticketBurst, perSecond: images.ticketsPerSecond });
  const deps = { ...base, admits };
  const index = createRecordIndex({
    catalog,
    publicKey: signer?.publicKey,
    onImage: (image) => news.appeared(image),
  });
  const news = createImageNews(
    {
      ...deps,
      index,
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
  /** Whether the publisher is this node, if it is a seeder, or another seeder that it trusts. */
  const isSeeder = (publicKey: Uint8Array): boolean => {
    if (isSameKey(publicKey, signer?.publicKey)) return role === 'seeder';
    try {
      return deps.roleOf(peerOfPublicKey(publicKey)) === 'seeder';
    } catch {
      return false; // bytes that are no key
    }
  };
  const rights = createManifestRights({ ...deps, index, news, trustsSigner: isSeeder }, images);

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

  const announcers = (locator: ImageLocator): readonly PeerId[] => news.announcers(locator);
  const readers = createImageReaders({ ...deps, isGone });

  return {
    rights,
    async start() {
      if (signer) serveTickets({ ...deps, signer, index, news, mayIssue: handlers.mayIssue }, { ...images, role });
      serveRecords(deps, isSeeder);
      serveHolding({ ...deps, isWithdrawn }, handlers);
      serveSealed(deps, handlers.sealed);
      readers.start();
      news.start();
      deps.onClose(() => index.stop());
      await index.start(deps.closing);
    },
    peerReady: (peer) => news.peerReady(peer),
    findRecords: createImageFinder({ ...deps, tickets, isGone, isWithdrawn, announcers, hedgeMs: images.hedgeMs }),
    listRecords: async (waiting) => (await listRecords(deps, waiting)).filter((record) => !isWithdrawn(record)),
    shareSealed: (parts, waiting) => shareSealed(deps, parts, waiting),
    awaitTurn: (image, options) => readers.awaitTurn(image, options),
    access(manifest) {
      const ticket = tickets.find(manifest);
      if (ticket) return ticket;
      return tickets.knows(manifest) || rights.isPrivate(manifest) ? 'closed' : 'open';
    },
    withdraw: (key) => news.withdraw(imageLocator(key), imageSecret(key)),
    get figures() {
      return news.figures;
    },
  };
}
