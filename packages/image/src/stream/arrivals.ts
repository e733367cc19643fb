import { hasChunk, type ChunkSet, type PackId, type PackStore } from '@quarry/content';
import { hasRun } from '../image-layout.ts';
import type { StepPart } from '../image-steps.ts';

/** Tracks which chunks of an image are present while it is fetched. */
export interface Arrivals {
  /** Whether all chunks of the parts are here. */
  has(parts: readonly StepPart[]): boolean;
  /** Whether all chunks of the parts arrived during this fetch, and so were just hashed. */
  hasBrought(parts: readonly StepPart[]): boolean;
  /** Resolves when all chunks of the parts are present. Rejects with the reason given to `end`. */
  until(parts: readonly StepPart[]): Promise<void>;
  /** How often something has arrived. */
  readonly count: number;
  /** Ends the transfer. Readers that wait for missing chunks, now or later, reject with `reason`. */
  end(reason: unknown): void;
  stop(): void;
}

interface Waiter {
  readonly parts: readonly StepPart[];
  readonly resolve: () => void;
  readonly reject: (reason: unknown) => void;
}

export function createArrivals(
  store: Pick<PackStore, 'present' | 'onPresent' | 'onAbsent'>,
  packs: ReadonlySet<PackId>,
): Arrivals {
  const known = new Map<PackId, ChunkSet>();
  const before = new Map(Array.from(packs, (pack) => [pack, store.present(pack)]));
  /** Packs that have changed since they were looked at. */
  const stale = new Set<PackId>();
  const waiters = new Set<Waiter>();
  let count = 0;
  let ended: { readonly reason: unknown } | undefined;

  const present = (pack: PackId): ChunkSet | undefined => {
    if (known.has(pack) && !stale.has(pack)) return known.get(pack);
    stale.delete(pack);
    // The store no longer lists a discarded pack, but a reader with a lease can still read it.
    const now = store.present(pack) ?? known.get(pack);
    if (now) known.set(pack, now);
    return now;
  };
  const has: Arrivals['has'] = (parts) =>
    parts.every(({ descriptor, firstChunk, count }) => hasRun(present(descriptor.id), firstChunk, count));
  const stopListening = [
    store.onAbsent((pack) => void stale.add(pack)),
    store.onPresent((pack) => {
      stale.add(pack);
      if (packs.has(pack)) count += 1;
      for (const waiter of waiters) {
        if (!waiter.parts.some(({ descriptor }) => descriptor.id === pack) || !has(waiter.parts)) continue;
        waiters.delete(waiter);
        waiter.resolve();
      }
    }),
  ];
  return {
    has,
    hasBrought: (parts) =>
      parts.every(({ descriptor: { id }, firstChunk, count }) => {
        const set = before.get(id);
        for (let chunk = firstChunk; set && chunk < firstChunk + count; chunk += 1)
          if (hasChunk(set, chunk)) return false;
        return true;
      }),
    async until(parts) {
      if (has(parts)) return;
      if (ended) throw ended.reason;
      await new Promise<void>((resolve, reject) => waiters.add({ parts, resolve, reject }));
    },
    get count() {
      return count;
    },
    end(reason) {
      ended ??= { reason };
      for (const { reject } of waiters) reject(ended.reason);
      waiters.clear();
    },
    stop() {
      for (const stop of stopListening) stop();
    },
  };
}
