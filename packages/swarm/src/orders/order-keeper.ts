import type { PeerId, Signer } from '@quarry/content';
import { errorCode } from '@quarry/runtime';
import { createRequestLimit } from '../peer-limits.ts';
import { isFirstOf } from '../membership/neighbours.ts';
import {
  decodeOrder,
  decodeOrders,
  encodeOrder,
  encodeOrders,
  isGenuine,
  signOrder,
  subjectOf,
} from '../protocol/operator-messages.ts';
import type { Order, OrderWord } from '../protocol/operator-messages.ts';
import { protocolLimits, protocols, topics } from '../protocol/protocols.ts';
import { SwarmError } from '../swarm-error.ts';
import { subscribeTo } from '../protocol/message.ts';
import { withDeadline } from '../network/deadlines.ts';
import type { Scope } from '../scope.ts';

/**
 * Distributes the orders of operators: directly to connected nodes, which confirm them, and by gossip to all others.
 * Two nodes that connect also exchange their orders, so a node that was away learns them later. Each node only follows
 * issuers that its configuration trusts.
 */
export interface OrderKeeper {
  start(): void;
  peerReady(peer: PeerId): void;
  issue(word: OrderWord, waiting: { readonly signal: AbortSignal }): Promise<IssueReport>;
}

export interface OrderOptions {
  /** Whose orders this node follows, besides its own. */
  readonly trustsOrders: (publicKey: Uint8Array) => boolean;
  /** Saves the order and follows it, one at a time. If it rejects, the order is tried again when it arrives again. */
  readonly onOrder: (order: Order) => Promise<void>;
  /** Orders of earlier runs. They are passed on to other nodes, but not followed again. */
  readonly earlierOrders: readonly Order[];
}

export interface IssueReport {
  readonly order: Order;
  /** Connected nodes that confirmed the order. */
  readonly taken: readonly PeerId[];
  /**
   * Connected nodes that do not trust this node, could not follow the order or did not answer. They may still receive
   * it by gossip.
   */
  readonly notTaken: readonly PeerId[];
}

const ANSWER_MS = 3000;
/** Limit on exchanges per peer. */
const BOUNDS = { burst: 32, perSecond: 4 };

export function createOrderKeeper(
  deps: Scope & {
    readonly signer: Signer | undefined;
    /** Connected nodes. */
    readonly ready: () => readonly PeerId[];
  },
  options: OrderOptions,
): OrderKeeper {
  const { network, clock, logger, signer } = deps;
  const { maxOrders, maxOrdersBytes } = protocolLimits;
  const book = createOrderBook(maxOrders);
  const admits = createRequestLimit(clock, BOUNDS);
  let taking: Promise<unknown> = Promise.resolve();

  const isBelieved = ({ issuer }: Order): boolean =>
    (signer !== undefined && Buffer.compare(issuer, signer.publicKey) === 0) || options.trustsOrders(issuer);
  /** Follows one order after the other, so that the latest wins. Resolves to false if the order was known. */
  const take = (order: Order, isFromGossip: boolean): Promise<boolean> => {
    const taken = taking.then(async () => {
      if (!book.isNews(order) || !isBelieved(order)) return false;
      if (!isGenuine(order)) throw new SwarmError('SWARM_BAD_MESSAGE', 'a cluster setting has an invalid signature');
      if (!book.hasRoomFor(order))
        throw new SwarmError('SWARM_REFUSED', `there are already ${maxOrders} cluster settings`);
      await options.onOrder(order);
      book.put(order);
      if (!isFromGossip) publish(order);
      return true;
    });
    taking = taken.catch(() => {});
    return taken;
  };
  /** Rejects at the first forged order, because a message can contain a thousand signatures. */
  const takeAll = async (orders: readonly Order[]): Promise<void> => {
    for (const order of orders) {
      try {
        await take(order, false);
      } catch (error) {
        if (errorCode(error) === 'SWARM_BAD_MESSAGE') throw error;
        logger.error('cannot apply a cluster setting', { subject: subjectOf(order), error });
      }
    }
  };
  const publish = (order: Order): void =>
    void network
      .publish(topics.orders, encodeOrder(order))
      .catch((error: unknown) => logger.debug('cannot announce an order', { error: String(error) }));
  const exchange = async (peer: PeerId, sent: readonly Order[], signal: AbortSignal): Promise<readonly Order[]> => {
    const bytes = await network.request(peer, protocols.orders, encodeOrders(sent), {
      signal,
      maxBytes: maxOrdersBytes,
    });
    return decodeOrders(bytes);
  };
  const send = async (peer: PeerId, order: Order, signal: AbortSignal): Promise<boolean> => {
    const late = (): Error => new SwarmError('SWARM_STALLED', 'the peer did not confirm a cluster setting in time');
    try {
      const waiting = { ms: ANSWER_MS, late, signal: AbortSignal.any([signal, deps.closing]) };
      const known = await withDeadline(clock, waiting, (ending) => exchange(peer, [order], ending));
      return known.some(({ signature }) => Buffer.compare(signature, order.signature) === 0);
    } catch (error) {
      signal.throwIfAborted();
      logger.debug('an order was not taken', { peer, error: String(error) });
      return false;
    }
  };

  return {
    start() {
      for (const order of options.earlierOrders) if (book.isNews(order)) book.put(order);
      network.handle(protocols.orders, { maxRequestBytes: maxOrdersBytes }, async ({ peer, bytes }) => {
        if (!admits(peer)) throw new SwarmError('SWARM_REFUSED', 'too many requests. Try again later');
        await takeAll(decodeOrders(bytes));
        return encodeOrders(book.all);
      });
      subscribeTo(network, topics.orders, decodeOrder, {
        judge(order) {
          if (!book.isNews(order) || !isBelieved(order)) return 'ignore';
          return isGenuine(order) ? 'accept' : 'reject';
        },
        onMessage: (order) =>
          void take(order, true).catch((error: unknown) => logger.error('cannot apply a cluster setting', { error })),
      });
    },
    peerReady(peer) {
      // Only one of the two nodes starts the exchange. Errors do not matter, because the peer may be gone again.
      if (isFirstOf(network.peerId, peer))
        exchange(peer, book.all, deps.closing)
          .then(takeAll)
          .catch(() => {});
    },
    async issue(word, { signal }) {
      if (!signer) throw new SwarmError('SWARM_REFUSED', 'this host has no identity to sign a cluster setting');
      const order = await signOrder({ word, issuedAtMs: book.nextTimeMs(word, clock.wallMs()) }, signer);
      // A banned peer is disconnected before it could answer.
      const peers = deps.ready().filter((peer) => word.kind !== 'ban' || peer !== word.peer);
      if (!(await take(order, false)))
        throw new SwarmError('SWARM_REFUSED', 'another operator changed the same setting at the same time');
      const answers = await Promise.all(
        peers.map(async (peer) => ({ peer, isTaken: await send(peer, order, signal) })),
      );
      const taken = answers.flatMap(({ peer, isTaken }) => (isTaken ? [peer] : []));
      return { order, taken, notTaken: peers.filter((peer) => !taken.includes(peer)) };
    },
  };
}

/**
 * The latest order on each subject. Nodes with the same orders have the same book, in whatever sequence they arrived.
 * Pure.
 */
interface OrderBook {
  /** Whether the order is later than the known one on the same subject. */
  isNews(order: Order): boolean;
  put(order: Order): void;
  /** Time for a new order: higher than in all known orders on the subject. */
  nextTimeMs(word: OrderWord, wallMs: number): number;
  readonly all: readonly Order[];
  /** Whether there is room for the order. */
  hasRoomFor(order: Order): boolean;
}

function createOrderBook(maxOrders: number): OrderBook {
  const orders = new Map<string, Order>();
  return {
    isNews(order) {
      const known = orders.get(subjectOf(order));
      return !known || compare(order, known) > 0;
    },
    put: (order) => void orders.set(subjectOf(order), order),
    nextTimeMs: (word, wallMs) => Math.max(Math.floor(wallMs), (orders.get(subjectOf({ word }))?.issuedAtMs ?? 0) + 1),
    get all() {
      return [...orders.values()];
    },
    hasRoomFor: (order) => orders.size < maxOrders || orders.has(subjectOf(order)),
  };
}

/** The later order wins. If both have the same time, the signature decides, so that all nodes choose the same one. */
function compare(a: Order, b: Order): number {
  return a.issuedAtMs - b.issuedAtMs || Buffer.compare(a.signature, b.signature);
}
