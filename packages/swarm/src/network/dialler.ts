import type { PeerId } from '@quarry/content';
import { isCodedError, abortable } from '@quarry/runtime';
import type { Clock, Logger, Random, Waiting } from '@quarry/runtime';
import type { Network, PeerEvents } from '../ports/network.ts';
import { SwarmError } from '../swarm-error.ts';
import { parseAddress, peerOfAddress, peerIdOf, toLibp2pPeerId } from './addresses.ts';
import type { Node } from './create-libp2p-node.ts';
import type { NetworkOptions } from './network-options.ts';
import { withDeadline } from './deadlines.ts';
import { otherClusterMessage } from './cluster-noise.ts';

/** Opens connections to peers and to bootstrap addresses. */
export interface Dialler {
  readonly dial: Network['dial'];
  /** Dials an address. Resolves to the peer that answered. */
  dialAddress(address: string, options?: Waiting): Promise<PeerId>;
  /** Connects to all bootstrap addresses, and keeps them connected until the network closes. */
  keepBootstrap(): void;
  /**
   * Bootstrap addresses that this node could not connect to at its last attempt, with the reason. SWARM_REFUSED: the
   * peer closed the connection at once, for example because it has banned this node.
   */
  readonly unreachable: ReadonlyMap<string, SwarmError>;
}

export function createDialler(
  deps: {
    readonly node: Pick<Node, 'dial' | 'peerStore'>;
    readonly self: PeerId;
    readonly clock: Clock;
    readonly random: Random;
    readonly logger: Logger;
    readonly peers: ConnectedPeers;
    readonly isBanned: (peer: PeerId) => boolean;
    /** Called before the addresses of a peer are stored. */
    readonly onAddresses: (peer: PeerId) => void;
    /** Aborts when the network closes. */
    readonly closing: AbortSignal;
  },
  options: NetworkOptions,
): Dialler {
  const { node, clock, peers, closing } = deps;
  const unreachable = new Map<string, SwarmError>();

  const checkDialable = (peer: PeerId | undefined): void => {
    closing.throwIfAborted();
    if (peer !== undefined && deps.isBanned(peer)) throw bannedError(peer);
    if (!options.dials)
      throw new SwarmError(
        'SWARM_REFUSED',
        'this host does not open connections (network.dials). Other hosts must connect to it',
      );
  };
  const withinDialTimeout = async <T>(
    target: string,
    signal: AbortSignal | undefined,
    work: (signal: AbortSignal) => Promise<T>,
  ): Promise<T> => {
    const late = (): Error => dialError(new Error(`no answer within ${options.dialTimeoutMs} ms`), target);
    try {
      return await withDeadline(clock, { ms: options.dialTimeoutMs, late, signal }, work);
    } catch (error) {
      closing.throwIfAborted();
      throw signal?.aborted ? error : dialError(error, target);
    }
  };
  const dialAddress: Dialler['dialAddress'] = async (address, { signal } = {}) => {
    const target = parseAddress(address);
    checkDialable(peerOfAddress(target));
    return await withinDialTimeout(address, signal, async (ending) =>
      peerIdOf((await node.dial(target, { signal: ending })).remotePeer),
    );
  };
  /** Undefined: the address is this node's own. */
  const dialBootstrap = async (address: string, signal: AbortSignal): Promise<PeerId | undefined> => {
    if (peerOfAddress(parseAddress(address)) === deps.self) return undefined;
    try {
      return await dialAddress(address, { signal });
    } catch (error) {
      if (isDialToSelf(error)) return undefined;
      throw error;
    }
  };
  return {
    async dial(peer, addresses, { signal } = {}) {
      closing.throwIfAborted();
      if (peers.all.has(peer)) return;
      checkDialable(peer);
      const multiaddrs = addresses.map(parseAddress);
      for (const [i, address] of multiaddrs.entries()) {
        if ((peerOfAddress(address) ?? peer) === peer) continue;
        throw new SwarmError('SWARM_BAD_ADDRESS', `${addresses[i]} is not an address of ${peer}`);
      }
      await withinDialTimeout(peer, signal, async (ending) => {
        const id = toLibp2pPeerId(peer);
        deps.onAddresses(peer);
        await node.peerStore.merge(id, { multiaddrs });
        await node.dial(id, { signal: ending });
      });
    },
    dialAddress,
    keepBootstrap() {
      const disconnected = (peer: PeerId, signal: AbortSignal): Promise<void> => peers.disconnected(peer, signal);
      for (const address of options.dials ? options.bootstrap : [])
        void keepDialling({ ...deps, dial: dialBootstrap, disconnected, unreachable }, address, {
          ...options,
          signal: closing,
        });
    },
    unreachable,
  };
}

export function bannedError(peer: PeerId): SwarmError {
  return new SwarmError('SWARM_BANNED', 'the peer is banned', { details: { peer } });
}

function isDialToSelf(error: unknown): boolean {
  return (
    error instanceof SwarmError &&
    error.cause instanceof Error &&
    error.cause.message.toLowerCase().endsWith('dial self')
  );
}

/** Converts an error of libp2p's dialler to a SwarmError. `target` is part of the message. */
export function dialError(error: unknown, target: string): SwarmError {
  if (error instanceof SwarmError) return error;
  const tried = error instanceof AggregateError ? error.errors : [error];
  const has = (isIt: (one: Error) => boolean): boolean => tried.some((one) => one instanceof Error && isIt(one));
  const details = { target };
  if (has(({ message }) => message === otherClusterMessage)) {
    return new SwarmError(
      'SWARM_OTHER_CLUSTER',
      `${target} answers, but has another cluster key. Compare the fingerprints ("quarry doctor --verbose" on both hosts)`,
      { details, cause: error },
    );
  }
  if (
    has(
      ({ name, message }) =>
        name === 'UnexpectedPeerError' || message.includes('does not match expected remote identity'),
    )
  ) {
    return new SwarmError(
      'SWARM_BAD_ADDRESS',
      `another host answers at ${target}. Correct the part after /p2p/, or omit it`,
      {
        details,
        cause: error,
      },
    );
  }
  return new SwarmError('SWARM_UNREACHABLE', `cannot connect to ${target}: ${messageOf(tried)}`, {
    details,
    cause: error,
    canRetry: true,
  });
}

function messageOf(errors: readonly unknown[]): string {
  return errors.map((error) => (error instanceof Error ? error.message : String(error))).join('; ');
}

export interface KeepDiallingDeps {
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  /** Resolves to the connected peer. Undefined: it is this node itself. */
  readonly dial: (address: string, signal: AbortSignal) => Promise<PeerId | undefined>;
  /** Resolves when the peer is not connected. */
  readonly disconnected: (peer: PeerId, signal: AbortSignal) => Promise<void>;
  /** Has the address while this node cannot connect to it. */
  readonly unreachable: Map<string, SwarmError>;
}

/** A peer that closes a new connection within this time has refused it. */
const REFUSED_WITHIN_MS = 1000;

export interface KeepDiallingOptions {
  readonly redialFirstMs: number;
  readonly redialMaxMs: number;
  readonly signal: AbortSignal;
}

/** Keeps a connection to the address until the signal aborts. Never rejects. */
export async function keepDialling(
  deps: KeepDiallingDeps,
  address: string,
  options: KeepDiallingOptions,
): Promise<void> {
  const { clock, unreachable } = deps;
  const { redialFirstMs, redialMaxMs, signal } = options;
  let failures = 0;
  while (!signal.aborted) {
    try {
      const peer = await deps.dial(address, signal);
      if (peer === undefined) return; // All hosts may have the same bootstrap list, so it may contain this node.
      unreachable.delete(address);
      deps.logger.info('connected to a bootstrap address', { address, peer });
      const connectedAtMs = clock.now();
      await deps.disconnected(peer, signal);
      if (clock.now() - connectedAtMs < REFUSED_WITHIN_MS)
        throw new SwarmError('SWARM_REFUSED', `${address} closed the connection at once`, { canRetry: true });
      failures = 0;
      deps.logger.info('lost the connection to a bootstrap address', { address, peer });
    } catch (error) {
      if (signal.aborted) return;
      failures += 1;
      if (error instanceof SwarmError) unreachable.set(address, error);
      // Log only the first failure as a warning, because the others look the same.
      const fields = { address, error: isCodedError(error) ? error.toJSON() : String(error) };
      if (failures === 1) deps.logger.warn('cannot connect to a bootstrap address', fields);
      else deps.logger.debug('cannot connect to a bootstrap address', fields);
    }
    const pauseMs = Math.min(redialMaxMs, redialFirstMs * 2 ** Math.max(0, failures - 1));
    try {
      await clock.sleep(pauseMs * (0.5 + deps.random.next() / 2), { signal });
    } catch {
      return; // the signal
    }
  }
}

/**
 * The connected peers. For each peer, `peerConnected` and `peerDisconnected` alternate. libp2p does not guarantee that:
 * a connection that breaks while it is being opened is only reported as lost.
 */
export interface ConnectedPeers {
  readonly all: ReadonlySet<PeerId>;
  add(peer: PeerId): void;
  remove(peer: PeerId): void;
  listen(events: PeerEvents): () => void;
  /** Resolves when the peer is not connected; rejects with the signal's reason. */
  disconnected(peer: PeerId, signal: AbortSignal): Promise<void>;
}

export function createConnectedPeers(): ConnectedPeers {
  const all = new Set<PeerId>();
  const listeners = new Set<PeerEvents>();
  const listen = (events: PeerEvents): (() => void) => {
    const listener = { ...events }; // The same object may be registered twice.
    listeners.add(listener);
    return () => void listeners.delete(listener);
  };
  return {
    all,
    add(peer) {
      if (all.has(peer)) return;
      all.add(peer);
      for (const listener of listeners) listener.peerConnected?.(peer);
    },
    remove(peer) {
      if (!all.delete(peer)) return;
      for (const listener of listeners) listener.peerDisconnected?.(peer);
    },
    listen,
    disconnected: (peer, signal) =>
      abortable(signal, (resolve) => {
        const check = (): void => {
          if (all.has(peer)) return;
          forget();
          resolve();
        };
        const forget = listen({ peerDisconnected: check });
        check();
        return forget;
      }),
  };
}
