import type { Connection, Libp2p } from '@libp2p/interface';
import type { Multiaddr } from '@multiformats/multiaddr';
import type { PeerId } from '@quarry/content';
import { errorCode, messageOf } from '@quarry/runtime';
import type { Clock, Logger, Random, AbortOptions } from '@quarry/runtime';
import { groupByPeer, hostOfAddress, parseAddress, peerIdOf, peerOfAddress, toLibp2pPeerId } from './addresses.ts';
import { otherClusterMessage } from './cluster-noise.ts';
import type { ConnectedPeers } from './connected-peers.ts';
import { withDeadline } from './deadlines.ts';
import { dialFirst } from './dial-first.ts';
import { keepDialing } from './keep-dialing.ts';
import type { NetworkOptions } from './network-options.ts';
import type { Network } from './network.ts';
import { SwarmError } from './swarm-error.ts';

/** Opens connections to peers and bootstrap addresses, and closes idle connections. */
export interface Dialer {
  readonly dial: Network['dial'];
  readonly dialAddress: (address: string | readonly string[], abortOptions?: AbortOptions) => Promise<PeerId>;
  readonly dialBootstrap: (addresses: readonly string[], abortOptions?: AbortOptions) => Promise<PeerId>;
  /** Connects to each bootstrap peer at one of its addresses, and keeps reconnecting until the network closes. */
  start(): void;
  /** Resets the connection's idle timer. */
  readonly markUsed: (connection: Connection) => void;
  /** The peer most recently reached at each bootstrap address. */
  readonly bootstrapPeers: ReadonlyMap<string, PeerId>;
  readonly unreachable: ReadonlyMap<string, SwarmError>;
}

interface DialerDeps {
  readonly node: Libp2p;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  readonly peers: ConnectedPeers;
  readonly certificateOf: Network['certificateOf'];
  readonly isBanned: (peer: PeerId) => boolean;
  /** Aborted when the network closes. */
  readonly closing: AbortSignal;
}

export function createDialer(deps: DialerDeps, options: NetworkOptions): Dialer {
  const { node, clock, peers, closing } = deps;
  const unreachable = new Map<string, SwarmError>();
  const bootstrapPeers = new Map<string, PeerId>();
  const configured = new Set(options.bootstrap.map(parseAddress).map(hostOfAddress));
  const usedAtMs = new WeakMap<Connection, number>();
  const markUsed = (connection: Connection): void => void usedAtMs.set(connection, clock.now());

  const openConnection = (peer: PeerId): Connection | undefined =>
    node.getConnections(toLibp2pPeerId(peer)).findLast(({ status }) => status === 'open');

  /** `target` is the address or peer ID to show in error messages. */
  const connect = async (target: string, addresses: Multiaddr[], { signal }: AbortOptions): Promise<PeerId> => {
    closing.throwIfAborted();
    const peer = addresses[0] && peerOfAddress(addresses[0]);
    if (peer !== undefined && deps.isBanned(peer)) throw bannedError(peer);
    const timeoutError = (): Error => new Error(`no response within ${options.dialTimeoutMs} ms`);
    try {
      const open = peer && openConnection(peer);
      if (open) {
        markUsed(open);
        return peer;
      }
      if (addresses.length === 0) throw new Error('the peer has no known address');
      const deadline = {
        ms: options.dialTimeoutMs,
        timeoutError,
        signal: signal ? AbortSignal.any([closing, signal]) : closing,
      };
      const connection = await withDeadline(clock, deadline, (ending) =>
        dialFirst(addresses, (address) => node.dial(address, { signal: ending }), {
          clock,
          configured,
          signal: ending,
        }),
      );
      markUsed(connection);
      return peerIdOf(connection.remotePeer);
    } catch (error) {
      if (peer !== undefined) forget(peer);
      closing.throwIfAborted();
      throw signal?.aborted ? error : dialError(error, target);
    }
  };
  /**
   * Removes a peer from libp2p's peer store. The store keeps entries for hours, so a host that keeps creating peer IDs
   * could fill it.
   */
  // If the deletion fails, the entry eventually expires.
  const forget = (peer: PeerId): void => void node.peerStore.delete(toLibp2pPeerId(peer)).catch(() => {});
  peers.listen({ peerDisconnected: forget });

  const dialAddress: Dialer['dialAddress'] = async (address, abortOptions = {}) =>
    await connect([address].flat().join(', '), [address].flat().map(parseAddress), abortOptions);
  const dialBootstrap: Dialer['dialBootstrap'] = (group, abortOptions) =>
    dialAddress(group, abortOptions).catch(async (error: unknown) => {
      // A new seeder may have taken over the address of a lost one, whether or not that one has been removed yet. A host
      // that has left the cluster bans all peers, including itself.
      const isRemoved = errorCode(error) === 'SWARM_BANNED' && !deps.isBanned(peerIdOf(node.peerId));
      for (const address of isRemoved || errorCode(error) === 'SWARM_BAD_ADDRESS' ? group : []) {
        // Ignore errors from individual addresses, because the original error describes the problem better.
        const peer = await dialAddress(address.replace(/\/p2p\/.*/, ''), abortOptions).catch(() => undefined);
        if (peer && deps.certificateOf(peer)?.role === 'seeder') return peer;
      }
      throw error;
    });
  /** Returns undefined if the address belongs to this node. */
  const dialGroup = async (group: readonly string[], signal: AbortSignal): Promise<PeerId | undefined> => {
    const [address = ''] = group;
    if (peerOfAddress(parseAddress(address)) === peerIdOf(node.peerId)) return undefined;
    try {
      const peer = await dialBootstrap(group, { signal });
      bootstrapPeers.set(address, peer);
      return peer;
    } catch (error) {
      if (isDialToSelf(error)) return undefined;
      throw error;
    }
  };
  const closeIdle = (): void => {
    if (closing.aborted) return;
    const kept = new Set(bootstrapPeers.values());
    for (const connection of node.getConnections()) {
      if (connection.direction === 'inbound' || kept.has(peerIdOf(connection.remotePeer))) continue;
      if (!usedAtMs.has(connection)) markUsed(connection);
      const idleMs = clock.now() - (usedAtMs.get(connection) ?? 0);
      if (connection.streams.length === 0 && idleMs >= options.idleConnectionMs) connection.abort(new Error('idle'));
    }
    cancelTimer = clock.after(options.idleConnectionMs / 4, closeIdle);
  };
  let cancelTimer = (): void => {};
  closing.addEventListener('abort', () => cancelTimer());

  return {
    async dial(peer, addresses, abortOptions = {}) {
      closing.throwIfAborted();
      if (deps.isBanned(peer)) throw bannedError(peer);
      if (peer === peerIdOf(node.peerId)) return;
      const open = openConnection(peer);
      if (open) return markUsed(open);
      const known = options.bootstrap.filter(
        (address) => (peerOfAddress(parseAddress(address)) ?? bootstrapPeers.get(address)) === peer,
      );
      const targets = [...known, ...addresses].map((address) => addressOfPeer(peer, address));
      await connect(peer, targets, abortOptions);
    },
    dialAddress,
    dialBootstrap,
    start() {
      for (const group of groupByPeer(options.bootstrap)) {
        const dial = (_: string, signal: AbortSignal) => dialGroup(group, signal);
        const keeping = { ...deps, dial, disconnected: peers.disconnected, unreachable };
        void keepDialing(keeping, group[0] ?? '', { ...options, signal: closing });
      }
      closeIdle();
    },
    markUsed,
    bootstrapPeers,
    unreachable,
  };
}

/** Appends the peer ID to the address, so that libp2p rejects any other host listening there. */
function addressOfPeer(peer: PeerId, text: string): Multiaddr {
  const address = parseAddress(text);
  const named = peerOfAddress(address);
  if (named === undefined) return address.encapsulate(`/p2p/${peer}`);
  if (named !== peer) throw new SwarmError('SWARM_BAD_ADDRESS', `${text} is not an address of ${peer}`);
  return address;
}

export function bannedError(peer: PeerId): SwarmError {
  return new SwarmError('SWARM_BANNED', 'the peer is banned', { details: { peer } });
}

function isDialToSelf(error: unknown): boolean {
  return error instanceof SwarmError && errorsIn(error.cause).some((one) => /dial self$/i.test(messageOf(one)));
}

function errorsIn(error: unknown): unknown[] {
  return error instanceof AggregateError ? error.errors.flatMap(errorsIn) : [error];
}

/** Converts a libp2p dial error to a SwarmError whose message includes `target`. */
export function dialError(error: unknown, target: string): SwarmError {
  if (error instanceof SwarmError) return error;
  const tried = errorsIn(error);
  const has = (isIt: (one: Error) => boolean): boolean => tried.some((one) => one instanceof Error && isIt(one));
  const details = { target };
  if (has(({ message }) => message === otherClusterMessage)) {
    return new SwarmError(
      'SWARM_OTHER_CLUSTER',
      `${target} is reachable, but belongs to another cluster. Compare the fingerprints ("quarry doctor --verbose" on both hosts)`,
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
      `a different host responded at ${target}. Correct or remove the peer ID after /p2p/`,
      {
        details,
        cause: error,
      },
    );
  }
  return new SwarmError('SWARM_UNREACHABLE', `cannot connect to ${target}: ${tried.map(messageOf).join('; ')}`, {
    details: { target, systemCodes: tried.flatMap((one) => errorCode(one) ?? []) },
    cause: error,
    canRetry: true,
  });
}
