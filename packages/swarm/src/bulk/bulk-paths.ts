import type { PeerId } from '@quarry/content';
import { createSingleFlight } from '@quarry/runtime';
import type { Clock, Logger } from '@quarry/runtime';
import type { FramedStream } from '../network/buffered-stream.ts';
import { withDeadline } from '../network/deadlines.ts';
import type { BulkOffer } from '../protocol/bulk-offer.ts';
import { SwarmError } from '../swarm-error.ts';
import { createConnectionBook } from '../network/connection-limits.ts';
import type { ConnectionBook } from '../network/connection-limits.ts';
import { connectBulk } from './bulk-connect.ts';
import type { BulkCounters } from './bulk-counters.ts';
import type { BulkOptions } from './bulk-options.ts';

/** No bulk connection is available now. The request was not sent, and takes the libp2p connection instead. */
export class NoBulkPath extends Error {}

/**
 * How to reach each peer for bulk data: asked once over Noise, and remembered while the peer is connected. A peer
 * without such a port, or whose port does not answer, is tried again after a pause, in the background, so that no
 * request waits. A request does not wait long for a slow handshake either: the next one can use the connection. If slow
 * handshakes counted as failures, twenty hosts on two cores sent about half of their requests over Noise, which made
 * them even slower.
 */
export interface BulkPaths {
  /** Rejects with NoBulkPath, or with the signal's reason. */
  open(peer: PeerId, signal: AbortSignal): Promise<FramedStream>;
  /** Closes this node's connections to the peer, and forgets the peer's offer. */
  cut(peer: PeerId, error: Error): void;
  close(error: Error): void;
}

export interface BulkPathsDeps {
  /** Resolves to undefined if the peer has no data port. */
  readonly askForOffer: (peer: PeerId, signal: AbortSignal) => Promise<BulkOffer | undefined>;
  readonly isConnected: (peer: PeerId) => boolean;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly traffic: BulkCounters;
}

/** A peer that could not be reached. */
interface Unreachable {
  readonly pauseMs: number;
  readonly untilMs: number;
  isTrying: boolean;
}

export function createBulkPaths(deps: BulkPathsDeps, options: BulkOptions): BulkPaths {
  const { askForOffer: ask, isConnected, clock, logger } = deps;
  /** Cached offers with a TLS key. Tickets are not cached, because each is valid for one connection. */
  const offers = new Map<PeerId, BulkOffer>();
  const aways = new Map<PeerId, Unreachable>();
  /** Connection attempts that took longer than a request waits. No other attempt to that peer starts meanwhile. */
  const late = new Map<PeerId, Promise<FramedStream>>();
  const asks = createSingleFlight<BulkOffer | undefined>();
  const book = createConnectionBook({
    maxPerPeer: Infinity,
    maxConnections: Infinity,
    fairPerPeer: Infinity,
    onChange: (by) => void (deps.traffic.openConnections += by),
  });
  const spares = createSpares(clock, book, options.idleConnectionMs);
  const closing = new AbortController();
  let opening = 0;

  const attempt = async (peer: PeerId, signal: AbortSignal): Promise<FramedStream> => {
    const known = offers.get(peer);
    if (known) {
      try {
        return await connectToAny(deps, known, signal, options);
      } catch {
        signal.throwIfAborted();
        offers.delete(peer); // The peer may have deleted the key after a disconnect.
      }
    }
    const offer =
      options.mode === 'plain'
        ? await ask(peer, signal)
        : await asks.run(peer, (shared) => ask(peer, shared), { signal });
    if (!offer) throw new NoBulkPath('the peer offers no bulk port');
    if (offer.mode === 'plain' && options.mode !== 'plain') {
      throw new SwarmError('SWARM_BAD_MESSAGE', 'the peer offered plain TCP, but this host requires TLS');
    }
    const stream = await connectToAny(deps, offer, signal, options);
    if (offer.mode === 'tls') offers.set(peer, offer);
    return stream;
  };
  const tryOpen = async (peer: PeerId): Promise<FramedStream> => {
    const ms = options.connectTimeoutMs;
    const tooLate = (): Error => new SwarmError('SWARM_UNREACHABLE', `no data connection within ${ms} ms`);
    const { signal } = closing;
    const stream = await withDeadline(clock, { ms, late: tooLate, signal }, (ending) => attempt(peer, ending));
    if (isConnected(peer) && !closing.signal.aborted) return stream;
    offers.delete(peer);
    stream.abort(new SwarmError('SWARM_UNREACHABLE', 'the peer has gone'));
    throw new NoBulkPath('the peer has gone');
  };
  const setAway = (peer: PeerId, pauseMs: number, error: unknown): void => {
    if (!isConnected(peer)) return;
    aways.set(peer, { pauseMs, untilMs: clock.now() + pauseMs, isTrying: false });
    logger.debug('cannot connect to the data port of a peer. Using its slower control port instead', {
      peer,
      pauseMs,
      error,
    });
  };
  const begin = (peer: PeerId): Promise<FramedStream> => {
    opening += 1;
    const begun = tryOpen(peer)
      .catch((cause: unknown) => {
        if (!aways.has(peer)) setAway(peer, options.retryFirstMs, cause);
        throw new NoBulkPath('the peer cannot be reached', { cause });
      })
      .finally(() => {
        opening -= 1;
        if (late.get(peer) === begun) late.delete(peer);
      });
    return begun;
  };
  const tryAgain = (peer: PeerId, away: Unreachable): void => {
    away.isTrying = true;
    tryOpen(peer).then(
      (stream) => {
        spares.add(peer, stream);
        if (aways.get(peer) === away) aways.delete(peer);
      },
      (error: unknown) => {
        if (aways.get(peer) === away) setAway(peer, Math.min(2 * away.pauseMs, options.retryMaxMs), error);
      },
    );
  };

  return {
    async open(peer, signal) {
      signal.throwIfAborted();
      const away = aways.get(peer);
      if (away) {
        if (clock.now() >= away.untilMs && !away.isTrying) tryAgain(peer, away);
        throw new NoBulkPath('the peer could not be reached a while ago');
      }
      const ready = spares.take(peer);
      if (ready) return ready;
      if (late.has(peer)) throw new NoBulkPath('the peer takes long to connect');
      if (book.size + opening >= options.maxConnections) throw new NoBulkPath('too many connections');
      const begun = begin(peer);
      const onLate = (): void => void late.set(peer, begun);
      const stream = await waitForConnection(begun, { clock, ms: options.connectPatienceMs, signal, onLate }, (spare) =>
        spares.add(peer, spare),
      );
      book.add(peer, stream);
      return stream;
    },
    cut(peer, error) {
      offers.delete(peer);
      aways.delete(peer);
      late.delete(peer);
      book.abort(peer, error);
    },
    close(error) {
      closing.abort(error);
      book.abortAll(error);
    },
  };
}

/**
 * Waits for a connection, but at most `ms`. Then the request uses libp2p, and `spare` gets the connection when it is
 * ready.
 */
async function waitForConnection(
  begun: Promise<FramedStream>,
  waiting: { readonly clock: Clock; readonly ms: number; readonly signal: AbortSignal; readonly onLate: () => void },
  spare: (stream: FramedStream) => void,
): Promise<FramedStream> {
  const { clock, ms, signal, onLate } = waiting;
  const left = new AbortController();
  const cancel = clock.after(ms, () => {
    onLate();
    left.abort(new NoBulkPath('the peer takes long to connect'));
  });
  const onAbort = (): void => left.abort(signal.reason);
  signal.addEventListener('abort', onAbort, { once: true });
  begun.then(
    (stream) => left.signal.aborted && spare(stream),
    () => {},
  );
  try {
    return await Promise.race([begun, rejected(left.signal)]);
  } finally {
    cancel();
    signal.removeEventListener('abort', onAbort);
  }
}

function rejected(signal: AbortSignal): Promise<never> {
  return new Promise((_, reject) => signal.addEventListener('abort', () => reject(signal.reason), { once: true }));
}

/** Tries the addresses of an offer one after the other. */
async function connectToAny(
  { clock, traffic }: BulkPathsDeps,
  offer: BulkOffer,
  signal: AbortSignal,
  options: Pick<BulkOptions, 'sendPartBytes' | 'retireConnectionBytes'>,
): Promise<FramedStream> {
  let failure: unknown = new NoBulkPath('the peer names no place');
  for (const place of offer.places) {
    try {
      return await connectBulk(offer, place, {
        signal,
        clock,
        sendPartBytes: options.sendPartBytes,
        retireBytes: options.retireConnectionBytes,
        onSent: (byteLength) => void (traffic.sentBytes += byteLength),
        onReceived: (byteLength) => void (traffic.receivedBytes += byteLength),
      });
    } catch (error) {
      signal.throwIfAborted();
      failure = error;
    }
  }
  throw failure;
}

/** Connections that were ready after their request had used libp2p. The next request uses them. */
interface Spares {
  add(peer: PeerId, stream: FramedStream): void;
  take(peer: PeerId): FramedStream | undefined;
}

function createSpares(clock: Clock, book: ConnectionBook, idleMs: number): Spares {
  const spares = new Map<PeerId, FramedStream>();
  return {
    add(peer, stream) {
      if (spares.has(peer)) return stream.close();
      spares.set(peer, stream);
      book.add(peer, stream);
      const cancel = clock.after(idleMs, () => {
        if (spares.get(peer) === stream) stream.close();
      });
      stream.onEnd(() => {
        cancel();
        if (spares.get(peer) === stream) spares.delete(peer);
      });
    },
    take(peer) {
      const stream = spares.get(peer);
      spares.delete(peer);
      return stream?.isOpen === true ? stream : undefined;
    },
  };
}
