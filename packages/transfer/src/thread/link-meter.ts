import { increase, LINK_BYTES, LINK_MS } from '../counters.ts';
import type { Counters } from '../counters.ts';

/**
 * Measures link speed at the receiver, because socket buffers hide it from the sender.
 *
 * Only time within a block is counted. A source writes each block in one go, so this excludes the time that the
 * source spends reading from disk, compressing and waiting for chunks. Only the thread's idle time is counted, so a
 * busy receiver does not mistake its own load for a slow link.
 * @param idleMs returns the total time that the thread has spent waiting for events
 * @returns a function to call for each read from the connection, before the bytes are parsed
 */
export function createLinkMeter(
  counters: Counters,
  idleMs: () => number,
): (bytes: number, isWithinBlock: boolean) => void {
  let lastIdleMs = 0;
  return (bytes, isWithinBlock) => {
    const nowIdleMs = idleMs();
    if (isWithinBlock) {
      increase(counters, LINK_MS, nowIdleMs - lastIdleMs);
      increase(counters, LINK_BYTES, bytes);
    }
    lastIdleMs = nowIdleMs;
  };
}
