import type { PeerId } from '@quarry/content';
import { shuffled } from '@quarry/runtime';
import type { Clock, Random } from '@quarry/runtime';
import type { Answer, GossipMessage, GossipVerdict, Network, PeerEvents, Request } from '../../src/ports/network.ts';
import { SwarmError } from '../../src/swarm-error.ts';
import { createMemoryLink, exchangeOver, FOREVER, isStalled, unreachable, waitFor, carry } from './memory-transfer.ts';
import type { MemoryLink } from './memory-transfer.ts';

/** The network of one node, with additional information for tests. */
export interface MemoryNetwork extends Network {
  readonly up: MemoryLink;
  readonly down: MemoryLink;
  /** This node's end of the connections. */
  readonly wire: Wire;
  /** Breaks every connection at once, as a crash does. */
  vanish(): void;
}

export interface Wire {
  /** Whether a connection from this peer is accepted. */
  accepts(peer: PeerId): boolean;
  connect(peer: PeerId): void;
  disconnect(peer: PeerId): void;
  serve(protocol: string, request: Request): Promise<Answer>;
  gossip(topic: string, message: WireMessage, via: PeerId): void;
  takesPart(topic: string): boolean;
}

export interface WireMessage extends GossipMessage {
  readonly id: string;
}

interface Subscription {
  readonly validate: (message: GossipMessage) => GossipVerdict;
  readonly onMessage: (message: GossipMessage) => void;
}

interface Handler {
  readonly maxRequestBytes: number;
  readonly handle: (request: Request) => Promise<Answer>;
}

/** Creates one node's network. */
export function createMemoryNetwork(hub: HubInside, self: PeerId, options: MemoryNodeOptions): MemoryNetwork {
  const { clock } = hub;
  const connected = new Map<PeerId, AbortController>();
  const listeners = new Set<PeerEvents>();
  const subscriptions = new Map<string, Set<Subscription>>();
  const handlers = new Map<string, Handler>();
  const banned = new Set<PeerId>();
  const seen = new Set<string>();
  const up = createMemoryLink(clock, options.upBytesPerSecond ?? Infinity);
  const down = createMemoryLink(clock, options.downBytesPerSecond ?? Infinity);
  /** Part of the message ids, so that messages from before a restart do not count as duplicates. */
  const startedMs = clock.now();
  let published = 0;
  let isClosed = false;

  const checkOpen = (): void => {
    if (isClosed) throw new SwarmError('SWARM_CLOSED', 'the network is closed');
  };
  const isStill = (peer: PeerId): boolean => isStalled(hub, self, peer);

  const hangUp = (peer: PeerId): void => {
    const connection = connected.get(peer);
    if (!connection) return;
    connected.delete(peer);
    connection.abort(unreachable(peer));
    for (const listener of listeners) listener.peerDisconnected?.(peer);
    hub.nodes.get(peer)?.wire.disconnect(self);
  };
  const spread = (topic: string, message: WireMessage, via: PeerId): void => {
    const others = [...connected.keys()].filter((peer) => peer !== via && hub.nodes.get(peer)?.wire.takesPart(topic));
    for (const peer of shuffled(others, hub.random).slice(0, hub.options.gossipDegree)) {
      if (isStill(peer) || hub.random.next() < hub.options.gossipLoss) continue;
      clock.after(hub.delayMs(), () => hub.nodes.get(peer)?.wire.gossip(topic, message, self));
    }
  };

  const wire: Wire = {
    accepts: (peer) => !isClosed && !banned.has(peer),
    connect(peer) {
      if (connected.has(peer)) return;
      connected.set(peer, new AbortController());
      for (const listener of listeners) listener.peerConnected?.(peer);
    },
    disconnect: hangUp,
    async serve(protocol, request) {
      const handler = handlers.get(protocol);
      if (!handler) throw new SwarmError('SWARM_REFUSED', `the peer does not speak ${protocol}`);
      if (request.bytes.length > handler.maxRequestBytes) throw unreachable(self);
      const answer = await handler.handle(request);
      if (!options.tamper) return answer;
      const unlimited = createMemoryLink(clock, Infinity);
      const whole = await carry(answer, {
        up: unlimited,
        down: unlimited,
        sliceBytes: Infinity,
        signal: request.signal,
        onProgress: () => {},
      });
      return options.tamper(protocol, whole);
    },
    gossip(topic, message, via) {
      if (isClosed || seen.has(message.id) || banned.has(message.author)) return;
      seen.add(message.id);
      for (const subscription of subscriptions.get(topic) ?? []) {
        if (subscription.validate(message) !== 'accept') continue;
        subscription.onMessage(message);
        spread(topic, message, via);
      }
    },
    takesPart: (topic) => (subscriptions.get(topic)?.size ?? 0) > 0,
  };

  return {
    peerId: self,
    up,
    down,
    wire,
    addresses: () => [`/memory/${self}`],
    peers: () => [...connected.keys()],
    hostOf: () => undefined,
    listen(events) {
      listeners.add(events);
      return () => void listeners.delete(events);
    },
    async dial(peer, _addresses, { signal } = {}) {
      checkOpen();
      if (connected.has(peer)) return;
      if (banned.has(peer)) throw new SwarmError('SWARM_BANNED', 'the peer is banned', { details: { peer } });
      if (options.dials === false) throw new SwarmError('SWARM_REFUSED', 'this node does not dial');
      await clock.sleep(2 * hub.delayMs(), { signal });
      const other = hub.nodes.get(peer);
      if (isStill(peer)) await waitFor(FOREVER, signal);
      if (isClosed || !other?.wire.accepts(self) || peer === self) throw unreachable(peer);
      wire.connect(peer);
      other.wire.connect(self);
    },
    async publish(topic, bytes) {
      checkOpen();
      published += 1;
      const message = { id: `${self} ${startedMs} ${published}`, author: self, bytes: new Uint8Array(bytes) };
      seen.add(message.id);
      spread(topic, message, self);
    },
    subscribe(topic, listener) {
      const all = subscriptions.get(topic) ?? new Set();
      subscriptions.set(topic, all.add(listener));
      return () => void all.delete(listener);
    },
    async request(peer, protocol, bytes, requestOptions) {
      checkOpen();
      requestOptions.signal?.throwIfAborted();
      const connection = connected.get(peer);
      const other = hub.nodes.get(peer);
      if (!connection || !other) throw unreachable(peer);
      return exchangeOver(
        { hub, self, up, down, other, connection: connection.signal },
        { protocol, bytes },
        requestOptions,
      );
    },
    handle(protocol, { maxRequestBytes }, handle) {
      handlers.set(protocol, { maxRequestBytes, handle });
      return () => void handlers.delete(protocol);
    },
    hangUp,
    unban: (peer) => void banned.delete(peer),
    ban(peer) {
      banned.add(peer);
      hangUp(peer);
    },
    vanish() {
      isClosed = true;
      for (const peer of connected.keys()) hangUp(peer);
    },
    async close() {
      this.vanish();
      hub.nodes.delete(self);
    },
  };
}

export interface MemoryHubOptions {
  /** Latency in one direction. */
  readonly latencyMs: number;
  /** Maximum random additional latency per message. Messages may overtake each other. */
  readonly jitterMs: number;
  /** Fraction of the gossip messages that is lost on each hop, from 0 to 1. */
  readonly gossipLoss: number;
  /** Number of neighbours to which a node passes on a gossip message. */
  readonly gossipDegree: number;
  /** Size of the parts in which data shares a link. */
  readonly sliceBytes: number;
}

export const memoryHubDefaults: MemoryHubOptions = Object.freeze({
  latencyMs: 0.5,
  jitterMs: 0,
  gossipLoss: 0,
  gossipDegree: 8,
  sliceBytes: 64 * 1024,
});

export interface MemoryNodeOptions {
  readonly upBytesPerSecond?: number;
  readonly downBytesPerSecond?: number;
  /** Whether the node opens connections. */
  readonly dials?: boolean;
  /** Changes the answers of this node, to simulate a malicious one. Receives the whole answer. */
  readonly tamper?: (protocol: string, answer: Uint8Array) => Uint8Array;
}

/**
 * Connects nodes in one process. Simulates latency, bandwidth and failures. With a virtual clock and a seeded random
 * source every run is the same.
 */
export interface MemoryHub {
  /** Adds a node. Others can dial it by its peer id, without addresses. */
  join(peer: PeerId, options?: MemoryNodeOptions): MemoryNetwork;
  /** Ends the node suddenly: its connections break, and it receives nothing any more. */
  kill(peer: PeerId): void;
  /** Keeps the connections of the node, but nothing moves on them until `wake`. */
  stall(peer: PeerId): void;
  wake(peer: PeerId): void;
}

export interface HubInside {
  readonly clock: Clock;
  readonly random: Random;
  readonly options: MemoryHubOptions;
  readonly nodes: Map<PeerId, MemoryNetwork>;
  readonly stalled: Set<PeerId>;
  delayMs(): number;
}

export function createMemoryHub(
  deps: { readonly clock: Clock; readonly random: Random },
  chosen: Partial<MemoryHubOptions> = {},
): MemoryHub {
  const options = { ...memoryHubDefaults, ...chosen };
  const inside: HubInside = {
    ...deps,
    options,
    nodes: new Map(),
    stalled: new Set(),
    delayMs: () => options.latencyMs + deps.random.next() * options.jitterMs,
  };
  return {
    join(peer, node = {}) {
      const network = createMemoryNetwork(inside, peer, node);
      inside.nodes.set(peer, network);
      return network;
    },
    kill(peer) {
      inside.nodes.get(peer)?.vanish();
      inside.nodes.delete(peer);
    },
    stall: (peer) => void inside.stalled.add(peer),
    wake: (peer) => void inside.stalled.delete(peer),
  };
}
