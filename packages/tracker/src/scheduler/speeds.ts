import { STREAMS } from './model.ts';
import type { Host } from './model.ts';
import type { StreamTable } from './stream-table.ts';

/** The time constant for smoothed rates, and the half-life of the typical rate when hosts slow down. */
const SMOOTH_MS = 500;
const MEMORY_MS = 5000;
/**
 * Bounds on the number of streams that a root sends. It can send twice as many for segments that several hosts need.
 */
const MIN_ROOT_SLOTS = 8;
const MAX_SEEDER_SLOTS = 192;
const MAX_ORIGIN_SLOTS = 32;

/**
 * Measures transfer rates, because hosts often do not know their link speed. Medians keep a few forged reports from
 * skewing the results.
 */
export class Speeds {
  /**
   * The median host's receive rate in bytes per second: the current value, and its slowly decaying recent peak. 0 if
   * unknown.
   */
  current = 0;
  usual = 0;

  measure(hosts: readonly Host[], elapsedMs: number): void {
    const weight = 1 - Math.exp(-elapsedMs / SMOOTH_MS);
    for (const host of hosts) {
      host.receiveRate += weight * ((host.receivedBytes * 1000) / elapsedMs - host.receiveRate);
      host.peakRate = Math.max(host.peakRate, host.receiveRate);
      host.receivedBytes = 0;
      host.sendRate += weight * ((host.sentBytes * 1000) / elapsedMs - host.sendRate);
      host.sentBytes = 0;
      host.busyMs = host.needs.size > 0 ? host.busyMs + Math.min(elapsedMs, SMOOTH_MS) : 0;
      host.starvedMs = host.receiving.size < 2 ? Math.min(host.busyMs, host.starvedMs + elapsedMs) : 0;
    }
    this.current = median(hosts.flatMap((host) => (host.receiving.size > 0 && host.receiveRate) || []));
    this.usual = Math.max(this.current, this.usual * 0.5 ** (elapsedMs / MEMORY_MS));
  }
}

/**
 * Sets the number of upload slots of each root (seeder or origin). A root's streams share its link equally, and
 * `STREAMS` of them carry segments that several hosts need. Segments that only one host needs get slots in proportion
 * to their total size, so that both kinds finish at about the same time.
 */
export function setRootSlots({ hosts, roots, origin }: StreamTable): void {
  let ownBytes = 0;
  const sharedBytes: number[] = [];
  for (const { queue } of hosts.values()) {
    let bytes = 0;
    for (const { segment, share, bytes: size } of queue)
      if (segment.isShared) bytes += size * share;
      else if (segment.all.sources.size === 0) ownBytes += size * share;
    if (queue.length > 0) sharedBytes.push(bytes);
  }
  const slots = Math.max(MIN_ROOT_SLOTS, Math.ceil((STREAMS * (ownBytes + 1)) / median(sharedBytes)));
  for (const root of roots) root.slots = Math.min(slots, root === origin ? MAX_ORIGIN_SLOTS : MAX_SEEDER_SLOTS);
}

export function rateOf({ ms, bytes }: { readonly ms: number; readonly bytes: number }): number {
  return (bytes * 1000) / Math.max(1, ms);
}

/** Returns the upper median, or 0 for an empty list. */
export function median(values: readonly number[]): number {
  return Float64Array.from(values).sort()[values.length >> 1] ?? 0;
}
