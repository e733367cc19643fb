import type { PeerId } from '@quarry/content';
import { createTokenBucket, setRecent } from '@quarry/runtime';
import type { Clock, TokenBucket } from '@quarry/runtime';

const MAX_PEERS = 16_384;

/** Creates a per-peer rate limiter that returns whether a request is allowed. Rejected requests are not counted. */
export function createRequestLimit(
  clock: Clock,
  options: { readonly burst: number; readonly perSecond: number },
): (peer: PeerId) => boolean {
  const buckets = new Map<PeerId, TokenBucket>();
  return (peer) => {
    const nowMs = clock.now();
    const bucket =
      buckets.get(peer) ?? createTokenBucket({ tokensPerSecond: options.perSecond, burst: options.burst, nowMs });
    setRecent(buckets, peer, bucket, MAX_PEERS);
    return bucket.tryTake(nowMs, 1);
  };
}
