import type { PeerId } from '@quarry/content';

/**
 * Limits the memory for requests that are not answered yet, over all peers together. Every request is accepted. If the
 * limit is exceeded, the peer with the most memory loses its oldest requests. So a peer that sends large requests and
 * does not finish them cannot keep out others.
 */
export interface RequestMemory {
  /** Counts a request until the returned function is called. `cancel` is called if the peer loses it. */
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
