/**
 * The Network port on libp2p. Connections: libp2p's events → connected-peers → the layers above. Requests: `request` →
 * exchange-client → libp2p-stream → exchange-server of the other node → its handler. The connection
 * gater refuses banned peers, and cluster-noise refuses hosts without the cluster key. The list of members is kept by
 * the layer above.
 */
import { networkInterfaces } from 'node:os';
import type { Connection, Stream } from '@libp2p/interface';
import type { PeerId } from '@quarry/content';
import type { Clock, Logger, Random, Waiting } from '@quarry/runtime';
import type { Network, RequestOptions } from '../ports/network.ts';
import { SwarmError } from '../swarm-error.ts';
import { hostOfAddress, mostUsefulFirst, parseAddress, peerIdOf, toLibp2pPeerId } from './addresses.ts';
import type { ClusterKey } from './cluster-key.ts';
import { createConnectedPeers, bannedError, createDialler } from './dialler.ts';
import type { ConnectedPeers } from './dialler.ts';
import { createConnectionGater } from './connection-limits.ts';
import { AGENT, createLibp2pNode, stopNode } from './create-libp2p-node.ts';
import type { Node } from './create-libp2p-node.ts';
import { createExchangeClient, openStream } from './exchange-client.ts';
import { createExchangeServer } from './exchange-server.ts';
import type { Service } from './exchange-server.ts';
import type { FramedStream } from './buffered-stream.ts';
import { Libp2pStream } from './libp2p-stream.ts';
import { createGossip } from './gossip.ts';
import type { Identity } from './identity.ts';
import { networkOptions } from './network-options.ts';
import type { NetworkOptions } from './network-options.ts';
import { createStrangers } from './cluster-noise.ts';
import type { Stranger } from './cluster-noise.ts';
import { noTraffic } from './traffic.ts';
import type { Traffic } from './traffic.ts';

/** Maximum data that may arrive between two steps of reading an answer: a few yamux frames. */
const MAX_ANSWER_BACKLOG_BYTES = 8 * 1024 * 1024;

/** Maximum number of peers whose addresses are remembered, including the connected ones. */
const MAX_REMEMBERED_PEERS = 4096;

/** Peers found by mDNS are only dialled while fewer peers than this are connected. Later gossip names better ones. */
const MDNS_ENOUGH_PEERS = 8;

export interface NetworkDeps {
  readonly identity: Identity;
  readonly clusterKey: ClusterKey;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  /** Whether a peer that is not banned may connect. Called for each connection and message. Default: yes. */
  readonly admits?: ((peer: PeerId) => boolean) | undefined;
}

/** The Network port, with additional information about a real network. */
export interface Libp2pNetwork extends Network {
  /** Also rejects with SWARM_STALLED if no data moves for `idleTimeoutMs`. */
  request(peer: PeerId, protocol: string, bytes: Uint8Array, options: RequestOptions): Promise<Uint8Array>;
  /** Dials an address. Resolves to the peer that answered. */
  dialAddress(address: string, options?: Waiting): Promise<PeerId>;
  /** All banned peers. The caller keeps them, and passes them as `banned` after a restart. */
  banned(): readonly PeerId[];
  traffic(): Traffic;
  /** Bootstrap addresses that this node could not connect to at its last attempt, with the reason. */
  unreachable(): ReadonlyMap<string, SwarmError>;
  /** Hosts that tried to connect with another cluster key, the latest first. */
  strangers(): readonly Stranger[];
  /** The version that a connected peer announced. Undefined: unknown. */
  findVersion(peer: PeerId): Promise<string | undefined>;
  /** Current number of incoming and outgoing connections. */
  connections(): { readonly inbound: number; readonly outbound: number };
}

/** Resolves when the node listens. Rejects with SWARM_BAD_ADDRESS if it cannot, and closes everything. */
export async function createLibp2pNetwork(deps: NetworkDeps, chosen: Partial<NetworkOptions>): Promise<Libp2pNetwork> {
  const options = networkOptions(chosen);
  const { clock, identity, logger } = deps;
  for (const address of [...options.listen, ...options.announce, ...options.bootstrap]) parseAddress(address);

  const banned = new Set<PeerId>(options.banned);
  const isBanned = (peer: PeerId): boolean => banned.has(peer) || deps.admits?.(peer) === false;
  const peers = createConnectedPeers();
  const gossip = createGossip({ clock, isBanned }, options);
  const closing = new AbortController();
  const strangers = createStrangers(clock);

  const node = await createLibp2pNode(
    {
      ...deps,
      gater: createConnectionGater({ ...options, isBanned }),
      gossip: gossip.service,
      onStranger(host) {
        if (strangers.add(host)) logger.warn('refused a host that has another cluster key', { host });
      },
      onFound: ({ id, multiaddrs }) => {
        const peer = peerIdOf(id);
        if (!options.dials || peers.all.size >= MDNS_ENOUGH_PEERS || peers.all.has(peer) || isBanned(peer)) return;
        dialler.dial(peer, multiaddrs.map(String)).catch((error: unknown) => {
          logger.debug('cannot connect to a peer found by mDNS', { peer, error: String(error) });
        });
      },
    },
    options,
  );
  const remember = createPeerMemory(node, peers, logger);
  const dialler = createDialler(
    { ...deps, node, self: identity.peerId, peers, isBanned, onAddresses: remember, closing: closing.signal },
    options,
  );
  node.addEventListener('peer:connect', ({ detail }) => peers.add(peerIdOf(detail)));
  node.addEventListener('peer:disconnect', ({ detail }) => peers.remove(peerIdOf(detail)));

  const requests = createRequests(deps, node, peers, options);

  const checkOpen = (): void => closing.signal.throwIfAborted();
  const whileOpen = (undo: () => void) => () => void (closing.signal.aborted || undo());
  const cut = (peer: PeerId, error: Error): void => {
    for (const connection of connectionsTo(node, peer)) connection.abort(error);
  };

  let closed: Promise<void> | undefined;
  const close = (): Promise<void> => {
    closed ??= (async () => {
      const error = new SwarmError('SWARM_CLOSED', 'the network is closed');
      closing.abort(error);
      requests.close(error);
      await stopNode(node, clock, logger);
      for (const peer of peers.all) peers.remove(peer);
    })();
    return closed;
  };

  try {
    await node.start();
  } catch (cause) {
    await close();
    throw listenError(options.listen, cause);
  }
  dialler.keepBootstrap();

  return {
    peerId: identity.peerId,
    addresses: () =>
      closing.signal.aborted ? [] : mostUsefulFirst(node.getMultiaddrs().map(String), networkInterfaces()),
    peers: () => [...peers.all],
    listen: (events) => peers.listen(events),
    dial: dialler.dial,
    dialAddress: (address, waiting) => dialler.dialAddress(address, waiting),
    async publish(topic, bytes) {
      checkOpen();
      await gossip.publish(topic, bytes);
    },
    subscribe(topic, listener) {
      checkOpen();
      return whileOpen(gossip.subscribe(topic, listener));
    },
    async request(peer, protocol, bytes, requestOptions) {
      checkOpen();
      if (isBanned(peer)) throw bannedError(peer);
      return await requests.client.request(peer, protocol, bytes, requestOptions);
    },
    handle(protocol, handleOptions, handler) {
      checkOpen();
      return whileOpen(requests.serve({ protocol, ...handleOptions, handler }));
    },
    hangUp: (peer) => cut(peer, new Error('hung up')),
    ban(peer, reason) {
      if (banned.has(peer)) return;
      banned.add(peer);
      logger.warn('banned a host', { peer, reason });
      cut(peer, bannedError(peer));
    },
    unban: (peer) => void banned.delete(peer),
    banned: () => [...banned],
    unreachable: () => dialler.unreachable,
    strangers: () => strangers.list(),
    hostOf: (peer) => hostOf(node, peer),
    findVersion: (peer) => versionOf(node, peer),
    connections: () => countConnections(node),
    traffic: requests.traffic,
    close,
  };
}

/**
 * libp2p keeps the addresses of every peer for hours, and a host can create any number of peers. Returns a function
 * that remembers a peer, and makes libp2p forget the oldest one.
 */
function createPeerMemory(node: Node, peers: ConnectedPeers, logger: Logger): (peer: PeerId) => void {
  const remembered = new Set<PeerId>();
  const remember = (peer: PeerId): void => {
    remembered.delete(peer);
    remembered.add(peer);
    if (remembered.size <= MAX_REMEMBERED_PEERS) return;
    const oldest = remembered.values().find((other) => !peers.all.has(other));
    if (oldest === undefined) return;
    remembered.delete(oldest);
    node.peerStore.delete(toLibp2pPeerId(oldest)).catch((error: unknown) => {
      logger.debug('cannot forget a peer', { peer: oldest, error: String(error) });
    });
  };
  peers.listen({ peerConnected: remember });
  return remember;
}

function connectionsTo(node: Node, peer: PeerId): Connection[] {
  return node.getConnections(toLibp2pPeerId(peer));
}

/** Sends and serves requests over libp2p streams, and counts their bytes. */
function createRequests({ clock, logger }: NetworkDeps, node: Node, peers: ConnectedPeers, options: NetworkOptions) {
  const traffic = noTraffic();
  const framed = (stream: Stream, maxBacklogBytes: number): FramedStream =>
    new Libp2pStream(stream, {
      clock,
      sendPartBytes: options.sendPartBytes,
      maxBacklogBytes,
      onSent: (byteLength) => void (traffic.sentBytes += byteLength),
      onReceived: (byteLength) => void (traffic.receivedBytes += byteLength),
    });
  const client = createExchangeClient(
    {
      clock,
      traffic,
      open: async (peer, protocol, signal) => {
        const stream = await openStream(
          connectionsTo(node, peer),
          { peer, protocol, signal },
          options.maxStreamsPerPeer,
        );
        return framed(stream, MAX_ANSWER_BACKLOG_BYTES);
      },
    },
    options,
  );
  const server = createExchangeServer({ clock, logger, traffic }, options);
  peers.listen({ peerDisconnected: (peer) => server.forget(peer) });
  /** Registers the handler of a protocol. Returns a function that removes it. */
  const serve = (service: Service): (() => void) => {
    const { protocol, maxRequestBytes } = service;
    if (node.getProtocols().includes(protocol)) throw new TypeError(`${protocol} already has a handler`);
    const onStream = (stream: Stream, { remotePeer }: Connection): void => {
      const peer = peerIdOf(remotePeer);
      void server.serve(peer, framed(stream, maxRequestBytes), async () => service);
    };
    node.handle(protocol, onStream, { maxInboundStreams: 2 * options.maxStreamsPerPeer }).catch((error: unknown) =>
      logger.error('cannot register a protocol, so this host does not answer its requests', {
        protocol,
        error: String(error),
      }),
    );
    return () => {
      node
        .unhandle(protocol)
        .catch((error: unknown) => logger.debug('cannot drop a protocol', { protocol, error: String(error) }));
    };
  };
  return {
    client,
    serve,
    traffic: () => ({ ...traffic }),
    close(error: SwarmError): void {
      client.close(error);
      server.close(error);
    },
  };
}

async function versionOf(node: Node, peer: PeerId): Promise<string | undefined> {
  // The peer may have been forgotten, or not be identified yet.
  const known = await node.peerStore.get(toLibp2pPeerId(peer)).catch(() => undefined);
  const agent = new TextDecoder().decode(known?.metadata.get('AgentVersion'));
  return agent.startsWith(AGENT) ? agent.slice(AGENT.length) : undefined;
}

function countConnections(node: Node): { readonly inbound: number; readonly outbound: number } {
  const open = node.getConnections().filter(({ status }) => status === 'open');
  const inbound = open.filter(({ direction }) => direction === 'inbound').length;
  return { inbound, outbound: open.length - inbound };
}

function hostOf(node: Node, peer: PeerId): string | undefined {
  const connection = connectionsTo(node, peer).findLast(({ status }) => status === 'open');
  return connection && hostOfAddress(connection.remoteAddr);
}

function listenError(listen: readonly string[], cause: unknown): SwarmError {
  return new SwarmError(
    'SWARM_BAD_ADDRESS',
    `cannot listen on ${listen.join(', ')}. Check that no other process uses the port, and that this host has the address`,
    { details: { listen }, cause },
  );
}
