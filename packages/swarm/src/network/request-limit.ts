import { createTokenBucket } from '@quarry/runtime';
import type { Clock, TokenBucket } from '@quarry/runtime';
import type { PeerId } from '../ports/network.ts';

const MAX_PEERS = 16_384;

/** Limits the requests of each peer. Refused requests do not count. */
export function createRequestLimit(
  clock: Clock,
  options: { readonly burst: number; readonly perSecond: number },
): (peer: PeerId) => boolean {
  const buckets = new Map<PeerId, TokenBucket>();
  return (peer) => {
    const nowMs = clock.now();
    const bucket =
      buckets.get(peer) ?? createTokenBucket({ tokensPerSecond: options.perSecond, burst: options.burst, nowMs });
    // The map is ordered by the last request. If it is full, forget the peer that was silent for the longest time.
    buckets.delete(peer);
    buckets.set(peer, bucket);
    if (buckets.size > MAX_PEERS) for (const oldest of [...buckets.keys()].slice(0, 1)) buckets.delete(oldest);
    return bucket.tryTake(nowMs, 1);
  };
}
