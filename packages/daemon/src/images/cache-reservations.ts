/**
 * Keeps the cache within `cache.maxBytes` while it is being written. Evicting afterward is not enough, because the packs
 * of a running download or upload cannot be evicted, however large it is.
 */
import type { PackCache } from '@quarry/content';
import type { ReserveCache } from '@quarry/download';
import { createSemaphore, unlessAborted } from '@quarry/runtime';

interface ReservationDeps {
  readonly cache: Pick<PackCache, 'usage' | 'evict'>;
  /** Whether replicas and prefetched images can be evicted now. If not, they can exceed the limit until they can. */
  readonly mayEvictPins: () => boolean;
  readonly onEvicted: (bytes: number) => void;
}

interface Claim {
  readonly content: string;
  bytes: number;
}

export function createCacheReservations(
  { cache, mayEvictPins, onEvicted }: ReservationDeps,
  maxBytes: number,
): ReserveCache {
  const claims = new Set<Claim>();
  const serial = createSemaphore(1);
  /** Returns the space that is left for what is already cached, if `claim` had this size. */
  const leftWith = (claim: Claim, bytes: number): number => {
    const largest = new Map([[claim.content, bytes]]);
    for (const other of claims)
      if (other !== claim) largest.set(other.content, Math.max(other.bytes, largest.get(other.content) ?? 0));
    return largest.values().reduce((left, each) => left - each, maxBytes);
  };
  const makeSpace = async (claim: Claim, bytes: number, sparesWeakPins: boolean): Promise<boolean> => {
    const { protectedBytes } = await cache.evict(Infinity, { sparesWeakPins }); // only counts; evicts nothing
    const leftBytes = leftWith(claim, bytes);
    if (protectedBytes > leftBytes || !claims.has(claim)) return false;
    claim.bytes = bytes;
    onEvicted((await cache.evict(leftBytes, { sparesWeakPins: sparesWeakPins || !mayEvictPins() })).evictedBytes);
    return true;
  };

  return (content, { sparesPins, signal }) => {
    const claim = { content, bytes: 0 };
    claims.add(claim);
    return {
      async grow(bytes) {
        if (bytes <= claim.bytes) return true;
        if (cache.usage().cachedBytes > leftWith(claim, bytes)) {
          const making = serial.run(() => makeSpace(claim, bytes, sparesPins), { signal });
          return await unlessAborted(making, { signal });
        }
        claim.bytes = bytes;
        return true;
      },
      shrink: (bytes) => void (claim.bytes = Math.min(claim.bytes, bytes)),
      [Symbol.dispose]: () => void claims.delete(claim),
    };
  };
}
