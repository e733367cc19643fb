import { STREAMS } from './model.ts';
import type { Host } from './model.ts';
import type { Registry } from './registry.ts';

/** Time constant of smoothed rates, and half-life of the usual rate when hosts become slower. */
const SMOOTH_MS = 500;
const MEMORY_MS = 5000;
const MAX_SEEDER_SLOTS = 256;
/** A stream from the origin starts slowly, and cannot be relayed while it runs. */
const ORIGIN_SLOTS = { min: 8, max: 64 };

/** Measures speeds, because hosts often do not know theirs. Medians keep a few liars from moving the results. */
export class Speeds {
  /** Bytes per second that a usual host receives now, and that it has received lately. 0: unknown. */
  current = 0;
  usual = 0;

  /** Call it at regular intervals. It also gives each root enough slots to fill its link. */
  measure({ hosts, roots, origin }: Registry, elapsedMs: number): void {
    const weight = 1 - Math.exp(-elapsedMs / SMOOTH_MS);
    const active: Host[] = [];
    for (const host of hosts.values()) {
      host.receiveRate += weight * ((host.receivedBytes * 1000) / elapsedMs - host.receiveRate);
      host.receivedBytes = 0;
      const rate = host.receiving.values().reduce((sum, { total }) => sum + rateOf(total), 0);
      host.peakRate = Math.max(host.peakRate, rate);
      host.busyMs = host.needs.size > 0 ? host.busyMs + elapsedMs : 0;
      if (host.receiving.size > 0 && host.peakRate > 0) active.push(host);
    }
    this.current = median(active.map((host) => host.receiveRate));
    this.usual = Math.max(this.current, this.usual * 0.5 ** (elapsedMs / MEMORY_MS));
    for (const root of roots) {
      const { min, max } = root === origin ? ORIGIN_SLOTS : { min: STREAMS, max: MAX_SEEDER_SLOTS };
      const streams = [...root.sending].filter(({ total }) => total.bytes > 0);
      // Slots grow while a stream gets more than a fifth of what its reader can take, and shrink below that.
      const share = median(streams.map(({ total, need }) => rateOf(total) / need.host.peakRate));
      const slots = streams.length === 0 ? root.slots : Math.round((STREAMS + 1) * share * root.sending.size);
      root.slots = Math.max(min, Math.min(max, slots));
    }
  }
}

export function rateOf({ ms, bytes }: { readonly ms: number; readonly bytes: number }): number {
  return (bytes * 1000) / Math.max(1, ms);
}

/** The upper median. 0 for no values. */
export function median(values: readonly number[]): number {
  return Float64Array.from(values).sort()[values.length >> 1] ?? 0;
}
