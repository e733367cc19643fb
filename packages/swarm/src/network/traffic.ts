import type { PeerId } from '@quarry/content';

export interface Bytes {
  readonly sentBytes: number;
  readonly receivedBytes: number;
}

/**
 * Bytes of requests and answers, including their heads of 4 and 5 bytes. Without encryption, gossip and libp2p's own
 * messages.
 */
export interface Traffic extends Bytes {
  /** Connected peers, counted since they connected. */
  readonly peers: ReadonlyMap<PeerId, Bytes>;
  /** Number of open requests of this node. */
  readonly openRequests: number;
  readonly openServed: number;
}

export interface TrafficMeter extends Bytes {
  readonly peers: ReadonlyMap<PeerId, Bytes>;
  /** Starts to count for this peer. */
  begin(peer: PeerId): void;
  sent(peer: PeerId, byteLength: number): void;
  received(peer: PeerId, byteLength: number): void;
  /** Keeps the totals. Otherwise peers that come and go would fill the memory. */
  forget(peer: PeerId): void;
}

export function createTrafficMeter(): TrafficMeter {
  const peers = new Map<PeerId, { sentBytes: number; receivedBytes: number }>();
  const total = { sentBytes: 0, receivedBytes: 0 };
  return {
    peers,
    get sentBytes() {
      return total.sentBytes;
    },
    get receivedBytes() {
      return total.receivedBytes;
    },
    begin: (peer) => void peers.set(peer, { sentBytes: 0, receivedBytes: 0 }),
    sent(peer, byteLength) {
      total.sentBytes += byteLength;
      const bytes = peers.get(peer);
      if (bytes) bytes.sentBytes += byteLength;
    },
    received(peer, byteLength) {
      total.receivedBytes += byteLength;
      const bytes = peers.get(peer);
      if (bytes) bytes.receivedBytes += byteLength;
    },
    forget: (peer) => void peers.delete(peer),
  };
}
