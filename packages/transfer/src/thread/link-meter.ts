import { increase, LINK_BYTES, LINK_MS } from '../counters.ts';
import type { Counters } from '../counters.ts';

/**
 * Measures the speed of a link at its receiver, because the buffers of sockets hide it from the sender.
 * Only the time within a record counts. A source writes each record at once, so this time does not include its disk,
 * its compression, or its wait for chunks. Only idle time counts, so a busy receiver does not report a slow link.
 * @param idleMs returns the total time in which the thread has waited for events
 * @returns a function to call for each read of the connection, before its bytes are parsed
 */
export function createLinkMeter(
  counters: Counters,
  idleMs: () => number,
): (bytes: number, isWithinRecord: boolean) => void {
  let lastIdleMs = 0;
  return (bytes, isWithinRecord) => {
    const nowIdleMs = idleMs();
    if (isWithinRecord) {
      increase(counters, LINK_MS, nowIdleMs - lastIdleMs);
      increase(counters, LINK_BYTES, bytes);
    }
    lastIdleMs = nowIdleMs;
  };
}
