import type { PeerId } from '@quarry/content';

/**
 * Decides which requests a node serves: some at once, and a few more wait in a queue. All others get the answer "busy"
 * with the length of the queue, and the peer tries again. With a long queue a receiver would not notice that another
 * holder is idle.
 */
export interface SenderSlots {
  /** A request has arrived. Serve it, let it wait, or answer "busy". */
  arrive(request: number, peer: PeerId): SlotVerdict;
  /** A request was answered or cancelled. Returns the next request to serve. */
  leave(request: number): number | undefined;
  readonly serving: number;
  readonly queued: number;
}

export type SlotVerdict =
  | { readonly kind: 'serve' }
  | { readonly kind: 'queue' }
  | { readonly kind: 'busy'; readonly queueLength: number };

/** `capacity` is called each time, because it follows the link. */
export function createSenderSlots(capacity: () => { readonly slots: number; readonly queue: number }): SenderSlots {
  const serving = new Map<number, PeerId>();
  const queue = new Map<number, PeerId>();
  const servedTo = (peer: PeerId): number => {
    let count = 0;
    for (const other of serving.values()) if (other === peer) count += 1;
    return count;
  };
  /** In order of arrival, but peers with fewer running requests go first. */
  const next = (): number | undefined => {
    let best: number | undefined;
    let bestServed = Infinity;
    for (const [request, peer] of queue) {
      const served = servedTo(peer);
      if (served < bestServed) [best, bestServed] = [request, served];
    }
    return best;
  };
  return {
    arrive(request, peer) {
      const { slots, queue: places } = capacity();
      if (serving.size < slots) {
        serving.set(request, peer);
        return { kind: 'serve' };
      }
      if (queue.size >= places) return { kind: 'busy', queueLength: queue.size };
      queue.set(request, peer);
      return { kind: 'queue' };
    },
    leave(request) {
      if (queue.delete(request) || !serving.delete(request) || serving.size >= capacity().slots) return undefined;
      const admitted = next();
      if (admitted === undefined) return undefined;
      serving.set(admitted, queue.get(admitted) as PeerId);
      queue.delete(admitted);
      return admitted;
    },
    get serving() {
      return serving.size;
    },
    get queued() {
      return queue.size;
    },
  };
}

/**
 * Finds the number of pieces that a seeder must send at once to fill its link. At each receiver the seeder is one of
 * about ten senders. With too few slots it sends more slowly than its link allows, and all nodes wait (prototype: 1.3
 * times the time if the seeder is 20 times faster than a host). With too many slots each piece takes long, and no node
 * can pass it on. So the number grows while the rate is below the best one. Growth that did not help is undone, and
 * tried again later.
 */
export interface SeederSlots {
  readonly count: number;
  /** A piece with this number of chunks was sent. `isShort`: other asks wait for a slot. */
  sent(chunks: number, isShort: boolean, nowMs: number): void;
}

export interface SeederSlotsOptions {
  readonly minSlots: number;
  readonly maxSlots: number;
}

const GROWTH = 1.5;
/** A rate above this fraction of the best one counts as full. */
const FULL = 0.97;
/** Growth must increase the rate by this factor. */
const WORTH = 1.03;
/** Number of batches until growth is tried again after it did not help. */
const REST_BATCHES = 12;
/**
 * Maximum time to send a piece at the current rate. It limits the slots on slow links, where rates vary by chance.
 * Without it a piece took ten seconds at 2 Mbit/s (36 slots), and both sides gave up.
 */
const MAX_LEAVE_MS = 4000;
/** The best rate decreases with each batch, because the link may have become slower. */
const FADE = 0.998;

export function createSeederSlots({ minSlots, maxSlots }: SeederSlotsOptions): SeederSlots {
  let count = minSlots;
  let best = 0;
  let before: { readonly count: number; readonly rate: number } | undefined;
  let rest = REST_BATCHES / 2;
  let batch = { sinceMs: undefined as number | undefined, pieces: 0, chunks: 0, wasShort: true };

  const grow = (rate: number, most: number): void => {
    before = { count, rate };
    count = Math.min(most, Math.ceil(count * GROWTH));
  };
  /** Called after each batch. Undoes the last change if it did not help, and decides about the next one. */
  const judge = (rate: number, piecesPerMs: number): void => {
    const most = Math.max(minSlots, Math.min(maxSlots, Math.floor(piecesPerMs * MAX_LEAVE_MS)));
    count = Math.min(count, most);
    best = Math.max(best * FADE, rate);
    if (before) {
      const helped = rate >= before.rate * WORTH;
      if (!helped) {
        count = Math.min(before.count, most);
        rest = REST_BATCHES;
      }
      before = undefined;
      if (!helped) return;
      rest = 0; // Growth that helped may help again.
    }
    rest -= 1;
    if (rate < best * FULL ? rest <= REST_BATCHES / 2 : rest <= 0) {
      rest = REST_BATCHES;
      if (count < most) grow(rate, most);
    }
  };
  return {
    get count() {
      return count;
    },
    sent(chunks, isShort, nowMs) {
      batch.sinceMs ??= nowMs;
      batch.pieces += 1;
      batch.chunks += chunks;
      batch.wasShort &&= isShort;
      if (batch.pieces <= count || nowMs <= batch.sinceMs) return;
      // Ignore a batch during which slots were free: more slots would not have helped.
      const ms = nowMs - batch.sinceMs;
      if (batch.wasShort) judge((batch.chunks - chunks) / ms, (batch.pieces - 1) / ms);
      batch = { sinceMs: nowMs, pieces: 1, chunks, wasShort: isShort };
    },
  };
}
