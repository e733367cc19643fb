import {
  imageLocator,
  imageSecret,
  makeImageProof,
  publicDomain,
  verifyImageRecord,
  verifyTicket,
} from '@quarry/content';
import type { ImageKey, ImageRecord, ImageLocator, PeerId, Swarm, ImageRef } from '@quarry/content';
import { shuffled, createSingleFlight } from '@quarry/runtime';
import { decodeTicketAnswer, encodeGetTicket, MAX_TICKET_ANSWER_BYTES } from '../protocol/image-messages.ts';
import type { TicketAnswer } from '../protocol/image-messages.ts';
import { protocols } from '../protocol/protocols.ts';
import { askPeer, isReachable, peersOf, firstOf, cancellingRest } from '../membership/lookup.ts';
import type { LookupWaiting } from '../membership/lookup.ts';
import { within } from '../network/deadlines.ts';
import { findRecords, latestFirst } from './public-records.ts';
import { locatorOf } from './record-index.ts';
import type { TicketBox } from './tickets.ts';
import type { ImageDeps } from './image-deps.ts';
import { findSealed } from './sealed-images.ts';

/** Number of the latest announcers that are asked first. Some of them may lie, or have left. */
const ANNOUNCERS = 4;
/** Number of nodes that are asked although they announced nothing, because gossip gets lost. */
const OTHERS = 8;

export interface ImageFinderDeps extends ImageDeps {
  readonly tickets: TicketBox;
  /** Members that issue tickets for the image, latest first. */
  readonly announcers: (locator: ImageLocator) => readonly PeerId[];
  /** Whether the image was withdrawn from the cluster. */
  readonly isGone: (key: ImageKey) => boolean;
  readonly isWithdrawn: (record: ImageRecord) => boolean;
  /** Time after which further peers are asked. */
  readonly hedgeMs: number;
}

/**
 * Finds the record of a private image at a node that issues a ticket for it. Keeps the ticket, which is needed for the
 * manifest. Undefined: no reachable node issues one.
 */
async function findWithKey(
  deps: ImageFinderDeps,
  key: ImageKey,
  waiting: LookupWaiting,
): Promise<ImageRecord | undefined> {
  const announcers = deps.announcers(imageLocator(key));
  const groups: readonly (() => readonly PeerId[])[] = [
    () => announcers.slice(0, ANNOUNCERS),
    () => peersOf(deps, 'seeder'),
    () => announcers.slice(ANNOUNCERS),
    () => shuffled(peersOf(deps, 'node'), deps.random).slice(0, OTHERS),
  ];
  const ask = createAsk(deps, key);
  const asked = new Set<PeerId>([deps.network.peerId]);
  const answers: Promise<ImageRecord | undefined>[] = [];
  for (const group of groups) {
    const peers = group().filter((peer) => !asked.has(peer));
    if (peers.length === 0) continue;
    for (const peer of peers) asked.add(peer);
    const ofGroup = firstOf(peers.map((peer) => ask(peer, waiting)));
    answers.push(ofGroup);
    // Late answers of earlier groups count, but only this group delays the next one.
    const found = await Promise.race([firstOf(answers), ofGroup, deps.clock.sleep(deps.hedgeMs, waiting)]);
    if (found) return found;
  }
  return firstOf(answers);
}

/** Asks a peer for the record of a private image. The ticket that comes with it is kept for the manifest. */
function createAsk(deps: ImageFinderDeps, key: ImageKey) {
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
  return async (peer: PeerId, waiting: LookupWaiting): Promise<ImageRecord | undefined> => {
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

/** Timeout for each node that may keep sealed parts, in milliseconds. Nova waits meanwhile. */
const SEALED_MS = 1500;

/** Needed when the host that has the image is dead. Keeps the manifest and the descriptors that it finds. */
async function restoreSealed(
  deps: ImageFinderDeps,
  key: ImageKey,
  waiting: LookupWaiting,
): Promise<ImageRecord | undefined> {
  const parts = await findSealed(deps, key, { ...waiting, timeoutMs: Math.min(waiting.timeoutMs, SEALED_MS) });
  if (!parts) return undefined;
  for (const descriptor of parts.descriptors) await deps.store.addPack(descriptor, waiting);
  await deps.catalog.putManifest(parts.manifest, waiting);
  return parts.record;
}

async function findPrivate(deps: ImageFinderDeps, key: ImageKey, waiting: LookupWaiting): Promise<ImageRecord[]> {
  if (deps.isGone(key)) return [];
  const found = await cancellingRest(waiting, (asking) => {
    const byTicket = findWithKey(deps, key, asking);
    const early = Promise.race([byTicket, deps.clock.sleep(deps.hedgeMs, asking)]);
    return firstOf([byTicket, early.then((record) => (record ? undefined : restoreSealed(deps, key, asking)))]);
  });
  return found ? [found] : [];
}

/** Searches for public and private records at once. When one search has a result, the other gets little more time. */
async function findBoth(deps: ImageFinderDeps, key: ImageKey, waiting: LookupWaiting): Promise<ImageRecord[]> {
  const found: ImageRecord[] = [];
  const searches = [findRecords(deps, key.ref, waiting), findPrivate(deps, key, waiting)].map((search) =>
    search.then((records) => void found.push(...records)),
  );
  const both = Promise.all(searches);
  await Promise.race([both, ...searches]);
  await (found.length > 0 ? within(deps.clock, deps.hedgeMs, both) : both);
  return latestFirst(found);
}

/** `Swarm.findRecords`. Several calls for the same private image share their requests. */
export type ImageFinder = (
  ref: ImageRef,
  query: NonNullable<Parameters<Swarm['findRecords']>[1]>,
  waiting: LookupWaiting,
) => Promise<readonly ImageRecord[]>;

export function createImageFinder(deps: ImageFinderDeps): ImageFinder {
  const flights = createSingleFlight<readonly ImageRecord[]>();
  const find: ImageFinder = async (ref, { imageBytes, hash, domain }, waiting) => {
    if (domain === publicDomain) return findRecords(deps, ref, waiting);
    if (imageBytes === undefined || !hash) return domain === undefined ? findRecords(deps, ref, waiting) : [];
    const key = { ref, imageBytes, hash };
    const where = domain === undefined ? 'anywhere' : 'private';
    const search = async (signal: AbortSignal): Promise<readonly ImageRecord[]> => {
      if (where === 'anywhere') return cancellingRest({ ...waiting, signal }, (asking) => findBoth(deps, key, asking));
      return findPrivate(deps, key, { ...waiting, signal });
    };
    return flights.run(`${where} ${imageLocator(key)}`, search, waiting);
  };
  return async (ref, query, waiting) => (await find(ref, query, waiting)).filter((record) => !deps.isWithdrawn(record));
}
