/**
 * The libp2p implementation of the Network interface. The connection gater rejects banned peers, and cluster-noise
 * rejects hosts without a certificate. Each call travels on its own stream from call-client to the remote call-server.
 */
import { setMaxListeners } from 'node:events';
import type { Connection, Libp2p, Stream } from '@libp2p/interface';
import type { PeerId } from '@quarry/content';
import { setRecent } from '@quarry/runtime';
import type { Clock, Logger, Random, AbortOptions } from '@quarry/runtime';
import { hostOfAddress, parseAddress, peerIdOf, toLibp2pPeerId } from './addresses.ts';
import { createBufferLimits } from './buffer-limits.ts';
import { createCallClient } from './call-client.ts';
import { CALL_PROTOCOL } from './call-messages.ts';
import { createCallServer } from './call-server.ts';
import type { Certificate } from './certificate.ts';
import { CLONE_PROTOCOL, watchForClones } from './clones.ts';
import type { IdentityClone } from './clones.ts';
import { createRejectedHosts } from './cluster-noise.ts';
import type { RejectedHost } from './cluster-noise.ts';
import { createConnectedPeers } from './connected-peers.ts';
import { createConnectionGater } from './connection-gater.ts';
import { createLibp2pNode, stopNode } from './create-libp2p-node.ts';
import type { Credentials } from './credentials.ts';
import { withDeadline } from './deadlines.ts';
import { bannedError, createDialer } from './dialer.ts';
import type { Traffic } from './frames.ts';
import { createHandshakeQueue } from './handshake-queue.ts';
import type { HostsByAddress } from './handshake-queue.ts';
import { createIncompatiblePeers } from './incompatible-peers.ts';
import type { IncompatiblePeers } from './incompatible-peers.ts';
import { createInputLimits } from './input-limits.ts';
import type { JoinHandler } from './join-messages.ts';
import { networkOptions } from './network-options.ts';
import type { NetworkOptions } from './network-options.ts';
import type { Network } from './network.ts';
import { watchOwnAddresses } from './own-addresses.ts';
import { toDuplex, toMessageStream } from './streams.ts';
import { SwarmError } from './swarm-error.ts';

export interface NetworkDeps extends Credentials {
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  /**
   * Decides whether a peer that is not banned can connect. Called for each connection and stream. By default, all peers
   * can.
   */
  readonly admits?: ((peer: PeerId) => boolean) | undefined;
  /** Called whenever another running process proves that it holds this host's identity. */
  readonly onClone?: ((clone: IdentityClone) => void) | undefined;
}

/** The Network interface, extended with operations and diagnostics that only apply to a real network. */
export interface Libp2pNetwork extends Network {
  /** Dials one address, or several addresses of the same peer. Resolves to the peer that was reached. */
  dialAddress(address: string | readonly string[], options?: AbortOptions): Promise<PeerId>;
  /**
   * Like `dialAddress`, but accepts any seeder instead of the specified peer, because a restored seeder has a new peer
   * ID.
   */
  dialBootstrap(addresses: readonly string[], options?: AbortOptions): Promise<PeerId>;
  /** The peers that were reached at the bootstrap addresses. They may have disconnected since. */
  bootstrapPeers(): readonly PeerId[];
  traffic(): Traffic;
  /**
   * The bootstrap peers whose last connection attempt failed, as a map from the peer's first address to the error.
   * SWARM_REFUSED means that the peer closed the connection immediately, for example because it has banned this node.
   */
  unreachable(): ReadonlyMap<string, SwarmError>;
  /** Hosts that tried to connect without a certificate for this cluster, most recent first. */
  rejectedHosts(): readonly RejectedHost[];
  /** Connected peers whose version of Quarry does not support a protocol that this host needs. */
  readonly incompatible: IncompatiblePeers['list'];
  /** Registers the handler for hosts that present a join token instead of a certificate. */
  handleJoins(handler: JoinHandler): void;
  /** Sets the cluster's known addresses, whose handshakes must not be delayed by a connection flood. */
  setHosts(hosts: HostsByAddress): void;
}

/** Maximum number of inbound streams per protocol and connection. */
const MAX_STREAMS = { calls: 256, messages: 8, bytes: 32 };
/** Maximum number of cached certificates: four times the number of hosts in the largest cluster. */
const MAX_CERTIFICATES = 16_384;

/** Resolves once the node is listening. If it cannot listen, closes everything and rejects with SWARM_BAD_ADDRESS. */
export async function createLibp2pNetwork(deps: NetworkDeps, chosen: Partial<NetworkOptions>): Promise<Libp2pNetwork> {
  const options = networkOptions(chosen);
  const { clock, identity, logger } = deps;
  for (const address of [...options.listen, ...options.announce, ...options.bootstrap]) parseAddress(address);

  const banned = new Set<PeerId>(options.banned);
  const isBanned = (peer: PeerId): boolean => banned.has(peer) || deps.admits?.(peer) === false;
  const peers = createConnectedPeers();
  const closer = new AbortController();
  const closing = closer.signal;
  setMaxListeners(0, closing);
  const rejectedHosts = createRejectedHosts(clock);
  const traffic: Traffic = { sentBytes: 0, receivedBytes: 0 };
  const onRejectedHost = (host: string): void => {
    if (rejectedHosts.add(host)) logger.warn('refused a host without a certificate for this cluster', { host });
  };
  let joinHandler: JoinHandler | undefined;
  const findJoinHandler = (): JoinHandler | undefined => joinHandler;
  const certificates = new Map<PeerId, Certificate>();
  const onCertificate = (presented: Certificate): void =>
    setRecent(certificates, presented.peer, presented, MAX_CERTIFICATES);
  const certificateOf = (peer: PeerId) => (peer === identity.peerId ? deps.certificate : certificates.get(peer));
  const handshakes = createHandshakeQueue(clock);
  const buffers = createBufferLimits();
  const input = createInputLimits({
    clock,
    isTrusted: (peer) => certificateOf(peer)?.role === 'seeder',
    afterRead: (peer) => buffers.check(peer),
  });
  const gater = createConnectionGater({ isBanned, handshakes, input, maxConnections: options.maxConnections });
  const node = await createLibp2pNode({ ...deps, gater, onCertificate, onRejectedHost, findJoinHandler }, options);
  node.addEventListener('connection:open', ({ detail }) => buffers.add(detail));
  node.addEventListener('peer:connect', ({ detail }) => peers.add(peerIdOf(detail)));
  node.addEventListener('peer:disconnect', ({ detail }) => peers.remove(peerIdOf(detail)));

  const dialer = createDialer({ ...deps, node, peers, certificateOf, isBanned, closing }, options);
  const incompatible = createIncompatiblePeers(deps);
  peers.listen({ peerDisconnected: incompatible.forget });
  const { markUsed } = dialer;
  const { openStream, onStreams } = createStreams({ node, logger, isBanned, closing, markUsed, incompatible });
  const server = createCallServer({ clock, logger, traffic }, options);
  onStreams(CALL_PROTOCOL, MAX_STREAMS.calls, server.serve);
  onStreams(CLONE_PROTOCOL, MAX_STREAMS.messages, watchForClones({ ...deps, node, traffic, closing }));
  const ownAddresses = watchOwnAddresses(node, options.announce);

  const openInTime = (peer: PeerId, protocol: string, { signal }: AbortOptions): Promise<Stream> => {
    const timeoutError = (): Error =>
      new SwarmError('SWARM_UNREACHABLE', 'the peer is not responding', { canRetry: true });
    return withDeadline(clock, { ms: options.idleTimeoutMs, timeoutError, signal }, (end) =>
      openStream(peer, protocol, end),
    );
  };
  const disconnect = (peer: PeerId, error: Error): void => {
    for (const connection of connectionsTo(node, peer)) connection.abort(error);
  };
  let closed: Promise<void> | undefined;
  const close = async (): Promise<void> => {
    closer.abort(new SwarmError('SWARM_CLOSED', 'the network is closed'));
    await stopNode(node, clock, logger);
    handshakes.close();
    for (const peer of peers.all) peers.remove(peer);
  };

  try {
    await node.start();
  } catch (cause) {
    await close();
    throw listenError(options.listen, cause);
  }
  dialer.start();
  const self = identity.peerId;
  return {
    peerId: self,
    addresses: () => (closing.aborted ? [] : ownAddresses()),
    peers: () => [...peers.all],
    listen: peers.listen,
    certificateOf,
    hostOf(peer) {
      const connection = newestConnection(node, peer);
      return connection && hostOfAddress(connection.remoteAddr);
    },
    dial: dialer.dial,
    dialAddress: dialer.dialAddress,
    dialBootstrap: dialer.dialBootstrap,
    call: createCallClient({ self, clock, traffic, answer: server.answer, openStream, closing }, options),
    handle: server.handle,
    openMessages: async (peer, protocol, limits) =>
      toMessageStream(await openInTime(peer, protocol, limits), { clock, traffic }, limits),
    handleMessages: (protocol, limits, handler) =>
      onStreams(protocol, MAX_STREAMS.messages, (peer, stream) =>
        handler(peer, toMessageStream(stream, { clock, traffic }, limits)),
      ),
    openBytes: async (peer, protocol, abortOptions = {}) =>
      toDuplex(await openInTime(peer, protocol, abortOptions), traffic),
    handleBytes: (protocol, handler) =>
      onStreams(protocol, MAX_STREAMS.bytes, (peer, stream) => handler(peer, toDuplex(stream, traffic))),
    hangUp: (peer) => disconnect(peer, new Error('closed by this host')),
    ban(peer, reason) {
      if (banned.has(peer)) return;
      banned.add(peer);
      logger.warn('banned a host', { peer, reason });
      disconnect(peer, bannedError(peer));
    },
    unban: (peer) => void banned.delete(peer),
    bootstrapPeers: () => [...new Set(dialer.bootstrapPeers.values())],
    unreachable: () => dialer.unreachable,
    rejectedHosts: rejectedHosts.list,
    incompatible: incompatible.list,
    handleJoins(handler) {
      joinHandler = async (request) => {
        const answer = await handler(request);
        if (answer.verdict === 'accepted') handshakes.noteCertified(request.address, request.peer);
        return answer;
      };
    },
    setHosts: (hosts) => handshakes.setHosts(hosts),
    traffic: () => ({ ...traffic }),
    close: () => (closed ??= close()),
  };
}

/** Opens and accepts libp2p streams. */
function createStreams(deps: {
  readonly node: Libp2p;
  readonly logger: Logger;
  readonly isBanned: (peer: PeerId) => boolean;
  readonly markUsed: (connection: Connection) => void;
  readonly closing: AbortSignal;
  readonly incompatible: IncompatiblePeers;
}) {
  const { node, closing } = deps;
  const tracked = (stream: Stream, connection: Connection): Stream => {
    stream.addEventListener('close', () => deps.markUsed(connection));
    return stream;
  };
  return {
    /** Rejects with a SwarmError or the signal's reason. */
    openStream: async (peer: PeerId, protocol: string, signal: AbortSignal): Promise<Stream> => {
      closing.throwIfAborted();
      if (deps.isBanned(peer)) throw bannedError(peer);
      const details = { peer, protocol };
      const connection = newestConnection(node, peer);
      if (!connection)
        throw new SwarmError('SWARM_UNREACHABLE', 'the peer is not connected', { details, canRetry: true });
      try {
        const stream = await connection.newStream(protocol, { signal, maxOutboundStreams: MAX_STREAMS.calls });
        deps.incompatible.accepted(peer, protocol);
        return tracked(stream, connection);
      } catch (cause) {
        closing.throwIfAborted();
        signal.throwIfAborted();
        if (cause instanceof Error && cause.name === 'UnsupportedProtocolError') {
          deps.incompatible.rejected(peer, protocol);
          const message = `the peer does not support ${protocol}. It is still starting, or runs an incompatible version of Quarry`;
          throw new SwarmError('SWARM_REFUSED', message, { details, cause });
        }
        throw new SwarmError('SWARM_UNREACHABLE', 'the connection to the peer was lost', {
          details,
          cause,
          canRetry: true,
        });
      }
    },
    onStreams: (
      protocol: string,
      maxInboundStreams: number,
      handler: (peer: PeerId, stream: Stream, connection: Connection) => void,
    ): void => {
      if (node.getProtocols().includes(protocol)) throw new TypeError(`${protocol} already has a handler`);
      const onStream = (stream: Stream, connection: Connection): void => {
        const peer = peerIdOf(connection.remotePeer);
        if (deps.isBanned(peer)) connection.abort(bannedError(peer));
        else handler(peer, tracked(stream, connection), connection);
      };
      node
        .handle(protocol, onStream, { maxInboundStreams })
        .catch((error: unknown) => deps.logger.error('failed to register a protocol handler', { protocol, error }));
    },
  };
}

/** Returns an empty list for an invalid peer ID, because peer IDs received from other hosts can be arbitrary text. */
function connectionsTo(node: Libp2p, peer: PeerId): Connection[] {
  try {
    return node.getConnections(toLibp2pPeerId(peer));
  } catch {
    return []; // invalid peer ID
  }
}

/** Prefers the newest connection, because older ones may be stale if the peer has restarted. */
function newestConnection(node: Libp2p, peer: PeerId): Connection | undefined {
  return connectionsTo(node, peer).findLast(({ status }) => status === 'open');
}

function listenError(listen: readonly string[], cause: unknown): SwarmError {
  return new SwarmError(
    'SWARM_BAD_ADDRESS',
    `cannot listen on ${listen.join(', ')}. Check that no other process uses the port and that this host has the address, or choose another port with --listen (0 selects a free one)`,
    { details: { listen }, cause },
  );
}
