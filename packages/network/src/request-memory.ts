import type { PeerId } from '@quarry/content';

/**
 * Limits the total memory held by the pending requests of all peers. Every request is admitted, but when the limit is
 * exceeded, the oldest requests of the peer using the most memory are canceled. A peer that sends large, incomplete
 * requests therefore cannot lock out the others.
 */
export interface RequestMemory {
  /** Reserves memory for a request until the returned function is called. Calls `cancel` if the request is evicted. */
  reserve(peer: PeerId, bytes: number, cancel: () => void): () => void;
}

interface Reservation {
  readonly bytes: number;
  readonly cancel: () => void;
}

export function createRequestMemory(options: { readonly maxBytes: number }): RequestMemory {
  const byPeer = new Map<PeerId, { bytes: number; readonly requests: Set<Reservation> }>();
  let totalBytes = 0;

  const release = (peer: PeerId, request: Reservation): void => {
    const usage = byPeer.get(peer);
    if (!usage?.requests.delete(request)) return;
    usage.bytes -= request.bytes;
    totalBytes -= request.bytes;
    if (usage.requests.size === 0) byPeer.delete(peer);
  };
  const cancelOldestOfMost = (): void => {
    let mostBytes = 0;
    let heaviest: PeerId | undefined;
    for (const [peer, { bytes }] of byPeer)
      if (bytes > mostBytes) {
        mostBytes = bytes;
        heaviest = peer;
      }
    if (heaviest === undefined) return;
    const [oldest] = byPeer.get(heaviest)?.requests ?? [];
    if (!oldest) return;
    release(heaviest, oldest);
    oldest.cancel();
  };
  return {
    reserve(peer, bytes, cancel) {
      const request = { bytes, cancel };
      const usage = byPeer.get(peer) ?? { bytes: 0, requests: new Set() };
      byPeer.set(peer, usage);
      usage.requests.add(request);
      usage.bytes += bytes;
      totalBytes += bytes;
      while (totalBytes > options.maxBytes) cancelOldestOfMost();
      return () => release(peer, request);
    },
  };
}
