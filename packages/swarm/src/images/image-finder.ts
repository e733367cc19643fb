import {
  imageLocator,
  imageSecret,
  makeImageProof,
  publicDomain,
  verifyImageRecord,
  verifyTicket,
} from '@quarry/content';
import type { ImageKey, ImageRecord, ImageCatalog, ImageLocator, PackStore } from '@quarry/content';
import { shuffled, createSingleFlight } from '@quarry/runtime';
import type { PeerId } from '../ports/network.ts';
import { decodeTicketAnswer, encodeGetTicket, MAX_TICKET_ANSWER_BYTES } from '../protocol/image-messages.ts';
import type { TicketAnswer } from '../protocol/image-messages.ts';
import { protocols } from '../protocol/protocol-names.ts';
import { askPeer, isReachable, peersOf, firstOf } from '../membership/lookup.ts';
import type { LookupDeps } from '../membership/lookup.ts';
import { findRecords, latestFirst } from './public-records.ts';
import { locatorOf } from './record-index.ts';
import type { TicketBox } from './tickets.ts';
import type { SealedImages } from './sealed-images.ts';

/** Number of the latest announcers that are asked first. Some of them may lie, or have left. */
const ANNOUNCERS = 4;
/** Number of nodes that are asked although they announced nothing, because gossip gets lost. */
const OTHERS = 8;
/** Maximum number of announcers that are asked for all records. Only one of them is honest about a snapshot. */
const MAX_ANNOUNCERS = 16;

type FindDeps = LookupDeps & { readonly tickets: TicketBox };

interface AskOptions {
  /** Peers that announced the image, the latest first. */
  readonly announcers: readonly PeerId[];
  readonly timeoutMs: number;
  readonly signal: AbortSignal;
}

/** Finds the records of all peers that have published a private image, as far as they answer in time. */
export async function findAllWithKey(deps: FindDeps, key: ImageKey, options: AskOptions): Promise<ImageRecord[]> {
  const ask = createAsk(deps, key);
  const peers = new Set([...options.announcers.slice(0, MAX_ANNOUNCERS), ...peersOf(deps, 'seeder')]);
  peers.delete(deps.network.peerId);
  const records = await Promise.all([...peers].map((peer) => ask(peer, options)));
  return records.filter((record) => record !== undefined);
}

/**
 * Finds the record of a private image at a node that issues a ticket for it. Keeps the ticket, which is needed for the
 * manifest. Undefined: no reachable node issues one.
 */
export async function findWithKey(
  deps: FindDeps,
  key: ImageKey,
  options: AskOptions & { readonly hedgeMs: number },
): Promise<ImageRecord | undefined> {
  const { network, clock, random } = deps;
  const done = new AbortController();
  const signal = AbortSignal.any([options.signal, done.signal]);
  const asked = new Set<PeerId>([network.peerId]);
  const ask = createAsk(deps, key);

  const groups: readonly (() => readonly PeerId[])[] = [
    () => options.announcers.slice(0, ANNOUNCERS),
    () => peersOf(deps, 'seeder'),
    () => options.announcers.slice(ANNOUNCERS),
    () => shuffled(peersOf(deps, 'node'), random).slice(0, OTHERS),
  ];
  let found: ImageRecord | undefined;
  const firstFound = Promise.withResolvers<void>();
  const askAll = async (peers: readonly PeerId[]): Promise<void> => {
    await Promise.all(
      peers.map(async (peer) => {
        asked.add(peer);
        found ??= await ask(peer, { timeoutMs: options.timeoutMs, signal });
        if (found) firstFound.resolve();
      }),
    );
  };
  const underWay: Promise<void>[] = [];
  try {
    for (const group of groups) {
      const peers = group().filter((peer) => !asked.has(peer));
      if (peers.length === 0) continue;
      const answers = askAll(peers);
      underWay.push(answers);
      await Promise.race([firstFound.promise, answers, clock.sleep(options.hedgeMs, { signal })]);
      if (found) return found;
    }
    await Promise.race([firstFound.promise, Promise.all(underWay)]);
    return found;
  } finally {
    done.abort(new Error('over'));
  }
}

/** Asks a peer for the record of a private image. The ticket that comes with it is kept for the manifest. */
function createAsk(deps: FindDeps, key: ImageKey) {
  const { network } = deps;
  const locator = imageLocator(key);
  const secret = imageSecret(key);
  /** Throws if the peer lies: the ticket or the record is of another image, or for another node. */
  const check = ({ record, ticket }: NonNullable<TicketAnswer>): void => {
    verifyImageRecord(record);
    verifyTicket(ticket);
    const fits = ticket.manifest === record.manifest && ticket.bearer === network.peerId;
    if (!fits || record.domain === publicDomain || locatorOf(record) !== locator) {
      throw new Error('the peer answered with a ticket that was not asked for');
    }
  };
  return async (peer: PeerId, waiting: Pick<AskOptions, 'timeoutMs' | 'signal'>): Promise<ImageRecord | undefined> => {
    if (!(await isReachable(deps, peer, waiting))) return undefined;
    const bytes = encodeGetTicket({ locator, proof: makeImageProof(secret, network.peerId, peer) });
    const request = { ...waiting, protocol: protocols.ticket, bytes, maxBytes: MAX_TICKET_ANSWER_BYTES };
    const answer = await askPeer(deps, peer, request, (answerBytes) => {
      const read = decodeTicketAnswer(answerBytes);
      if (read) check(read);
      return read;
    });
    if (answer) deps.tickets.keep(answer.ticket, peer);
    return answer?.record;
  };
}

export interface LookupWaiting {
  readonly timeoutMs: number;
  readonly signal: AbortSignal;
}

/** Finds the records of images on other nodes. */
export interface ImageFinder {
  /** Finds the public records of a reference, and the private one with this key. `allPrivate`: those of all publishers. */
  find(key: ImageKey, where: SearchedRecords, waiting: LookupWaiting): Promise<readonly ImageRecord[]>;
}

export type SearchedRecords = 'anywhere' | 'private' | 'allPrivate';

/** Timeout for each node that may keep sealed parts, in milliseconds. Nova waits meanwhile. */
const SEALED_MS = 1500;
/** Timeout for each publisher if the records of all of them are wanted, in milliseconds. */
const ALL_MS = 1500;

export function createImageFinder(
  deps: {
    readonly lookups: LookupDeps;
    readonly catalog: Pick<ImageCatalog, 'putManifest'>;
    readonly store: Pick<PackStore, 'addPack'>;
    readonly tickets: TicketBox;
    readonly sealed: Pick<SealedImages, 'find'>;
    /** Members that issue tickets for the image, latest first. */
    readonly announcers: (locator: ImageLocator) => readonly PeerId[];
    /** Whether the image was withdrawn from the cluster. */
    readonly isGone: (key: ImageKey) => boolean;
    readonly isWithdrawn: (record: ImageRecord) => boolean;
  },
  { hedgeMs }: { readonly hedgeMs: number },
): ImageFinder {
  const { lookups, catalog, store, tickets, sealed, isWithdrawn } = deps;
  const { clock } = lookups;
  const flights = createSingleFlight<readonly ImageRecord[]>();

  /** Needed when the host that has the image is dead. Keeps the manifest and the descriptors that it finds. */
  const findSealed = async (key: ImageKey, waiting: LookupWaiting): Promise<ImageRecord | undefined> => {
    const parts = await sealed.find(key, { ...waiting, timeoutMs: Math.min(waiting.timeoutMs, SEALED_MS) });
    if (!parts) return undefined;
    for (const descriptor of parts.descriptors) await store.addPack(descriptor, waiting);
    await catalog.putManifest(parts.manifest, waiting);
    return parts.record;
  };
  const findPrivate = async (key: ImageKey, waiting: LookupWaiting): Promise<ImageRecord | undefined> => {
    if (deps.isGone(key)) return undefined;
    const announcers = deps.announcers(imageLocator(key));
    const done = new AbortController();
    const asking = { ...waiting, signal: AbortSignal.any([waiting.signal, done.signal]) };
    try {
      const byTicket = findWithKey({ ...lookups, tickets }, key, { ...asking, announcers, hedgeMs });
      const bySealedParts = async (): Promise<ImageRecord | undefined> => {
        const record = await Promise.race([byTicket, clock.sleep(hedgeMs, asking)]);
        return record ? undefined : await findSealed(key, asking);
      };
      return await firstOf([byTicket, bySealedParts()]);
    } finally {
      done.abort(new Error('over'));
    }
  };
  /** Runs both lookups at once. When one has a result, the other gets little more time. */
  const findBoth = async (key: ImageKey, waiting: LookupWaiting): Promise<readonly ImageRecord[]> => {
    const done = new AbortController();
    const signal = AbortSignal.any([waiting.signal, done.signal]);
    const found: ImageRecord[] = [];
    const searches = [
      findRecords(lookups, key.ref, { ...waiting, signal }).then((records) => found.push(...records)),
      findPrivate(key, { ...waiting, signal }).then((record) => record && found.push(record)),
    ];
    try {
      const firstFound = searches.map(async (search) => {
        if ((await search) || found.length > 0) await clock.sleep(hedgeMs, { signal });
        else await Promise.all(searches);
      });
      await Promise.race([Promise.all(searches), ...firstFound]);
    } finally {
      done.abort(new Error('over'));
    }
    return latestFirst(found).filter((record) => !isWithdrawn(record));
  };

  return {
    find: (key, where, waiting) =>
      flights.run(
        `${where} ${imageLocator(key)}`,
        async (signal) => {
          if (where === 'anywhere') return await findBoth(key, { ...waiting, signal });
          if (where === 'allPrivate') {
            const asking = { announcers: deps.announcers(imageLocator(key)), timeoutMs: ALL_MS, signal };
            const records = latestFirst(await findAllWithKey({ ...lookups, tickets }, key, asking));
            if (records.length > 0) return records.filter((record) => !isWithdrawn(record));
          }
          const record = await findPrivate(key, { ...waiting, signal });
          return record && !isWithdrawn(record) ? [record] : [];
        },
        { signal: waiting.signal },
      ),
  };
}
