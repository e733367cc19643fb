import {
  isImageProof,
  publicDomain,
  signTicket,
  encodeTicket,
  ContentError,
  decodeTicket,
  digestOf,
  manifestIdFrom,
  verifyTicket,
} from '@quarry/content';
import type { ImageRecord, PeerId, Signer, ManifestId, Ticket, Manifest } from '@quarry/content';
import type { Clock } from '@quarry/runtime';
import { decodeGetTicket, encodeTicketAnswer, GET_TICKET_BYTES } from '../protocol/image-messages.ts';
import type { TicketAnswer } from '../protocol/image-messages.ts';
import { protocols } from '../protocol/protocols.ts';
import type { Role } from '../scheduler/fetch-events.ts';
import { setRecent } from '../peer-limits.ts';
import type { ImageNewsKeeper } from './image-news.ts';
import type { ImagesOptions, ImageDeps } from './image-deps.ts';
import { isSameKey, locatorOf } from './record-index.ts';
import type { IndexedImage, RecordIndex } from './record-index.ts';

/** Decides whether to issue a ticket. Must end when the signal aborts. */
export type MayIssue = (record: ImageRecord, waiting: { readonly signal: AbortSignal }) => Promise<boolean>;

export interface TicketDeps extends ImageDeps {
  readonly index: RecordIndex;
  readonly news: ImageNewsKeeper;
}

/**
 * Issues tickets for private images: for records that this node published, and on a seeder for all images that it has.
 * A node without the key of the image always gets the same answer after the same work, whether the image is here or
 * not.
 */
export function serveTickets(
  deps: TicketDeps & { readonly signer: Signer; readonly mayIssue: MayIssue },
  options: ImagesOptions & { readonly role: Role },
): void {
  const { network, catalog, clock, logger, signer, index, news } = deps;
  const randomSecret = deps.random.bytes(32);

  /** Prefers a record of this node, because the asker may not know that this node is a seeder. */
  const recordOf = async (image: IndexedImage, signal: AbortSignal): Promise<ImageRecord | undefined> => {
    const records = (await catalog.findRecords(image.ref, { signal })).filter(
      (record) => record.domain !== publicDomain && locatorOf(record) === image.locator,
    );
    const own = records.find(({ publisher }) => isSameKey(publisher, signer.publicKey));
    return own ?? (options.role === 'seeder' ? records[0] : undefined);
  };
  const mayIssue = async (record: ImageRecord, signal: AbortSignal): Promise<boolean> => {
    try {
      return await deps.mayIssue(record, { signal });
    } catch (error) {
      signal.throwIfAborted();
      logger.warn('refused access to a private image, because this seeder could not check the image in Glance', {
        image: record.ref,
        error: String(error),
      });
      return false;
    }
  };
  const issue = async (image: IndexedImage, bearer: PeerId, signal: AbortSignal): Promise<TicketAnswer> => {
    const record = await recordOf(image, signal);
    if (!record || news.isWithdrawn(image, { ...record, isPublic: false })) return undefined;
    if (!(await catalog.findManifest(record.manifest, { signal }))) return undefined;
    if (!(await mayIssue(record, signal))) return undefined;
    const expiresAtMs = Math.floor(clock.wallMs()) + options.ticketMs;
    return { record, ticket: await signTicket({ manifest: record.manifest, bearer, expiresAtMs }, signer) };
  };

  network.handle(protocols.ticket, { maxRequestBytes: GET_TICKET_BYTES }, async ({ peer, bytes, signal }) => {
    const { locator, proof } = decodeGetTicket(bytes);
    const isAdmitted = deps.admits(peer);
    const image = index.find(locator);
    const knowsKey = isImageProof(proof, image?.secret ?? randomSecret, peer, network.peerId);
    return encodeTicketAnswer(image && knowsKey && isAdmitted ? await issue(image, peer, signal) : undefined);
  });
}

export interface KeptTicket {
  /** The encoded ticket. */
  readonly bytes: Uint8Array;
  /** The node that issued the ticket. It has the manifest. */
  readonly issuer: PeerId;
  readonly expiresAtMs: number;
}

/** The tickets that this node received, in memory. Only the latest one for each manifest. */
export interface TicketBox {
  keep(ticket: Ticket, issuer: PeerId): void;
  /** Returns a valid ticket. */
  find(manifest: ManifestId): KeptTicket | undefined;
  /** Whether there ever was a ticket, valid or expired. Then the manifest is private. */
  knows(manifest: ManifestId): boolean;
}

/** Maximum number of tickets to remember, including expired ones. */
const MAX_TICKETS = 4096;

export function createTicketBox(clock: Clock): TicketBox {
  const kept = new Map<ManifestId, KeptTicket>();
  return {
    keep(ticket, issuer) {
      setRecent(
        kept,
        ticket.manifest,
        { bytes: encodeTicket(ticket), issuer, expiresAtMs: ticket.expiresAtMs },
        MAX_TICKETS,
      );
    },
    find(manifest) {
      const ticket = kept.get(manifest);
      return ticket && ticket.expiresAtMs > clock.wallMs() ? ticket : undefined;
    },
    knows: (manifest) => kept.has(manifest),
  };
}

export interface ManifestRightsDeps extends TicketDeps {
  /**
   * Whether tickets signed with this key count although its owner published no record of the image. True for seeders.
   */
  readonly trustsSigner: (publicKey: Uint8Array) => boolean;
}

/** Decides which peer may have which manifest. Public ones are for all peers. Private ones need a valid ticket. */
export interface ManifestRights {
  /** Whether this node has only private records of the manifest. */
  isPrivate(id: ManifestId): boolean;
  /**
   * The manifest, if this node has it and the peer may have it. Both other cases give undefined, and take the same
   * time.
   */
  find(
    id: ManifestId,
    asker: { readonly peer: PeerId; readonly ticket: Uint8Array | undefined; readonly signal: AbortSignal },
  ): Promise<Manifest | undefined>;
}

export function createManifestRights(deps: ManifestRightsDeps, options: ImagesOptions): ManifestRights {
  const { catalog, clock, index, news } = deps;
  const blinding = deps.random.bytes(32);
  /**
   * An id that does not exist. It is looked up if the asker may not have the manifest, so that both cases take the same
   * time.
   */
  const blind = (id: ManifestId): ManifestId => manifestIdFrom(digestOf(Buffer.concat([blinding, Buffer.from(id)])));

  const isGood = (ticket: Ticket, id: ManifestId, bearer: PeerId): boolean => {
    const leftMs = ticket.expiresAtMs - clock.wallMs();
    const isTimely = leftMs >= -options.skewMs && leftMs <= options.ticketMs + options.skewMs;
    // Make all checks, even if one has failed, so that they always take the same time.
    const [isSigned, isSigners] = [isSignedBySigner(ticket), maySign(ticket, id)];
    return isTimely && isSigned && isSigners && ticket.manifest === id && ticket.bearer === bearer;
  };
  const maySign = ({ signer }: Ticket, id: ManifestId): boolean => {
    const isPublisher = index
      .naming(id)
      .some(({ records }) => records.some((record) => record.manifest === id && isSameKey(record.publisher, signer)));
    return isPublisher || deps.trustsSigner(signer);
  };
  /** Whether all images with this manifest were withdrawn. */
  const isGone = (id: ManifestId): boolean => {
    const images = index.naming(id);
    const isGoneOf = (image: IndexedImage): boolean =>
      image.records.every((record) => record.manifest !== id || news.isWithdrawn(image, record));
    return images.length > 0 && images.every(isGoneOf);
  };
  const isPrivate = (id: ManifestId): boolean => {
    const images = index.naming(id);
    return (
      images.length > 0 && images.every(({ records }) => !records.some((one) => one.isPublic && one.manifest === id))
    );
  };

  return {
    isPrivate,
    async find(id, { peer, ticket, signal }) {
      const shown = ticket && parseTicket(ticket);
      const isAllowed = shown !== undefined && isGood(shown, id, peer) && !isGone(id);
      const manifest = await catalog.findManifest(isAllowed || !isPrivate(id) ? id : blind(id), { signal });
      return manifest && (isAllowed || manifest.domain === publicDomain) ? manifest : undefined;
    },
  };
}

/** Undefined if the bytes are no ticket. */
function parseTicket(bytes: Uint8Array): Ticket | undefined {
  try {
    return decodeTicket(bytes);
  } catch (error) {
    if (error instanceof ContentError) return undefined;
    throw error;
  }
}

function isSignedBySigner(ticket: Ticket): boolean {
  try {
    verifyTicket(ticket);
    return true;
  } catch (error) {
    if (error instanceof ContentError) return false;
    throw error;
  }
}
