/**
 * Bytes of requests and answers, including their heads of 4 and 5 bytes. Without encryption, gossip and libp2p's own
 * messages. All streams of a network add to the same object.
 */
export interface Traffic {
  sentBytes: number;
  receivedBytes: number;
  /** Number of open requests of this node. */
  openRequests: number;
  openServed: number;
}

export function noTraffic(): Traffic {
  return { sentBytes: 0, receivedBytes: 0, openRequests: 0, openServed: 0 };
}
