import type { PeerId } from '@quarry/content';
import { moveToFront, setRecent } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
import { CONNECTIONS, increase } from '../counters.ts';
import type { Counters } from '../counters.ts';
import type { Endpoint } from '../data-addresses.ts';
import { connectTls } from './connection.ts';
import type { Connection } from './connection.ts';
import type { PairKeys } from './pair-keys.ts';
import { MAX_PEERS } from '../thread-protocol.ts';

/** Opens data connections and pools idle ones. */
export interface Dialer {
  takeIdle(peer: PeerId): Connection | undefined;
  /**
   * Resolves to undefined if no endpoint responds in time. During the backoff after a failure, resolves to undefined
   * immediately. `probeMs` bypasses the backoff and sets the timeout.
   */
  dial(peer: PeerId, endpoints: readonly Endpoint[], probeMs?: number): Promise<Connection | undefined>;
  /** Returns a connection to the pool for the next request. */
  release(peer: PeerId, connection: Connection): void;
  /** Closes the idle connections to a peer. */
  disconnect(peer: PeerId): void;
}

export interface DialerDeps {
  readonly keys: PairKeys;
  readonly counters: Counters;
  readonly clock: Clock;
  readonly isFirstThread: boolean;
}

/**
 * How long a stream waits for a connection. The attempt continues afterwards, because a busy host or link may just be
 * slow.
 */
const MAX_WAIT_MS = 2000;
const CONNECT_TIMEOUT_MS = 20_000;
/** Delay before the next endpoint is tried in parallel (RFC 8305). */
const STAGGER_MS = 250;
/** Backoff before a peer's data port is retried after a failure. It doubles with each failure. */
const FIRST_PAUSE_MS = 5000;
const MAX_PAUSE_MS = 300_000;
const IDLE_MS = 30_000;
/** Limits on idle connections. The first thread keeps more, because it receives all urgent streams. */
const IDLE_OF_FIRST_THREAD = { maxPerPeer: 8, maxTotal: 256 };
const IDLE_OF_EXTRA_THREAD = { maxPerPeer: 2, maxTotal: 64 };
/**
 * Connections are retired after this many bytes, because an AES-GCM key is only safe for 2^24.5 records (RFC 8446,
 * 5.5).
 */
const RETIRE_BYTES = 64 * 2 ** 30;

/** The result of the last attempt to connect to a peer at these endpoints. */
interface History {
  readonly endpoints: string;
  /** The address that responded. */
  readonly host?: string;
  readonly pauseMs: number;
  readonly pausedUntilMs: number;
}

export function createDialer(deps: DialerDeps): Dialer {
  const { keys, counters, clock } = deps;
  const { maxPerPeer, maxTotal } = deps.isFirstThread ? IDLE_OF_FIRST_THREAD : IDLE_OF_EXTRA_THREAD;
  /** Ordered oldest first. */
  const idle = new Map<Connection, { readonly peer: PeerId; readonly cancelTimer: () => void }>();
  const histories = new Map<PeerId, History>();

  const idleOf = (peer: PeerId): Connection[] => [...idle.keys()].filter((each) => idle.get(each)?.peer === peer);
  const take = (connection: Connection | undefined): Connection | undefined => {
    if (!connection) return undefined;
    idle.get(connection)?.cancelTimer();
    idle.delete(connection);
    return connection;
  };
  const close = (connection: Connection | undefined): void => void take(connection)?.stream.destroy();
  const release: Dialer['release'] = (peer, connection) => {
    if (connection.stream.destroyed || connection.receivedBytes > RETIRE_BYTES) return close(connection);
    const others = idleOf(peer);
    if (others.length >= maxPerPeer) close(others[0]);
    if (idle.size >= maxTotal) close(idle.keys().next().value);
    connection.onClose = () => close(connection);
    connection.onBytes = connection.onClose;
    idle.set(connection, { peer, cancelTimer: clock.after(IDLE_MS, connection.onClose) });
  };

  const dial: Dialer['dial'] = (peer, endpoints, probeMs) => {
    const names = endpoints
      .map(({ host, port }) => `${host}/${port}`)
      .sort()
      .join();
    const last = histories.get(peer)?.endpoints === names ? histories.get(peer) : undefined;
    const psk = !probeMs && last && clock.now() < last.pausedUntilMs ? undefined : keys.forServer(peer);
    if (!psk) return Promise.resolve(undefined);
    const ordered = moveToFront(endpoints, ({ host }) => host === last?.host);
    return new Promise((resolve) => {
      let hasTimedOut = false;
      const giveUp = (): void => {
        const pauseMs = Math.min(MAX_PAUSE_MS, 2 * (last?.pauseMs ?? 0) || FIRST_PAUSE_MS);
        setRecent(histories, peer, { endpoints: names, pauseMs, pausedUntilMs: clock.now() + pauseMs }, MAX_PEERS);
        hasTimedOut = true;
        resolve(undefined);
      };
      const cancelWait = clock.after(probeMs ?? MAX_WAIT_MS, giveUp);
      connectToAny(clock, ordered, { identity: keys.identity, psk }, (winner) => {
        cancelWait();
        if (!winner) return hasTimedOut ? undefined : giveUp();
        const { connection, host } = winner;
        setRecent(histories, peer, { endpoints: names, host, pauseMs: 0, pausedUntilMs: -Infinity }, MAX_PEERS);
        increase(counters, CONNECTIONS, 1);
        connection.stream.once('close', () => increase(counters, CONNECTIONS, -1));
        if (hasTimedOut) release(peer, connection);
        else resolve(connection);
      });
    });
  };

  return {
    takeIdle: (peer) => take(idleOf(peer).at(-1)),
    dial,
    release,
    disconnect: (peer) => idleOf(peer).forEach(close),
  };
}

/** Calls `onEnd` once, with the first connection that authenticates, or with no argument if all attempts fail. */
function connectToAny(
  clock: Clock,
  endpoints: readonly Endpoint[],
  key: Parameters<typeof connectTls>[1],
  onEnd: (winner?: { readonly connection: Connection; readonly host: string }) => void,
): void {
  const untried = [...endpoints];
  const attempts = new Set<Connection>();
  let cancelStagger = (): void => {};
  const end: typeof onEnd = (winner) => {
    cancelStagger();
    cancelTimeout();
    for (const attempt of attempts) {
      attempt.onClose = () => {};
      if (attempt !== winner?.connection) attempt.stream.destroy();
    }
    onEnd(winner);
  };
  const tryNext = (): void => {
    cancelStagger();
    const endpoint = untried.shift();
    if (!endpoint) return attempts.size === 0 ? end() : undefined;
    const connection = connectTls(endpoint, key, () => end({ connection, host: endpoint.host }));
    attempts.add(connection);
    connection.onClose = () => {
      attempts.delete(connection);
      tryNext();
    };
    cancelStagger = clock.after(STAGGER_MS, tryNext);
  };
  const cancelTimeout = clock.after(CONNECT_TIMEOUT_MS, end);
  tryNext();
}
