/** Queues the background read of a private image that hosts will need, although no download is waiting for it. */
import type { ImageRef } from '@quarry/content';
import { createExpiringMap, type Abortable, type Clock } from '@quarry/runtime';
import { isPrivate } from '../watch-state.ts';
import type { WatchTable } from '../watch-table.ts';
import type { SeedQueue } from './seed-queue.ts';

interface BackgroundReadsDeps {
  readonly table: WatchTable;
  readonly queue: SeedQueue;
  readonly clock: Clock;
}

/** This is separate from the watch table, because a tenant can reset an image's entry there by changing the image. */
const REQUESTED = { keepMs: 24 * 3_600_000, maxWeight: 65_536 };

/**
 * The returned function queues a read at most once per image and day. It ignores an image that is signed, offered or
 * skipped by the seeder's rules. `signal` clears the record of earlier requests.
 */
export function createBackgroundReads(
  { table, queue, clock }: BackgroundReadsDeps,
  { signal }: Abortable,
): (ref: ImageRef) => void {
  const requested = createExpiringMap<ImageRef, true>(clock, REQUESTED);
  signal.addEventListener('abort', requested.clear);
  return (ref) => {
    const image = table.find(ref);
    if (!image || !isPrivate(image) || requested.get(ref) || queue.offers.find(ref).length > 0) return;
    if (!table.requestBackgroundRead(ref, clock.wallMs())) return;
    requested.set(ref, true);
    queue.start();
  };
}
