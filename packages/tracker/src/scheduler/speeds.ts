import { STREAMS } from './model.ts';
import type { Host, Stream } from './model.ts';
import type { Registry } from './registry.ts';

/** Time constant of smoothed rates, and half-life of remembered peaks. */
const SMOOTH_MS = 500;
const MEMORY_MS = 5000;
const MAX_SEEDER_SLOTS = 256;
/** A stream from the origin cannot be relayed while it runs, and starts slowly. So the origin gets more slots. */
const ORIGIN_SLOTS = { min: 8, max: 64 };

/** Measures how fast hosts receive. Medians keep a few liars from moving the results. */
export class Speeds {
  /** Bytes per second that a usual host has received lately. 0: unknown. */
  usual = 0;
  /** The same, at this moment. */
  current = 0;

  /** Call it at regular intervals. It also sets the slots of the seeders and the origin. */
  measure(registry: Registry, elapsedMs: number): void {
    const weight = 1 - Math.exp(-elapsedMs / SMOOTH_MS);
    const decay = 0.5 ** (elapsedMs / MEMORY_MS);
    const active: Host[] = [];
    for (const host of registry.hosts.values()) {
      host.receiveRate += weight * ((host.receivedBytes * 1000) / elapsedMs - host.receiveRate);
      host.peakRate = Math.max(host.receiveRate, host.peakRate * decay);
      host.receivedBytes = 0;
      if (host.receiving.size > 0 && host.peakRate > 0) active.push(host);
    }
    this.current = median(active.map((host) => host.receiveRate));
    this.usual = Math.max(this.current, this.usual * decay);
    const nodes = [...registry.hosts.values()].filter((host) => !host.isSeeder && host.bytesPerSecond > 0);
    const claimed = median(nodes.map((host) => host.bytesPerSecond));
    for (const root of [...registry.seeders, registry.origin]) {
      const rates = [...root.sending].flatMap((stream) => (stream.need.permille > 0 ? [rateOf(stream)] : []));
      root.sendRate = Math.max(median(rates) * root.sending.size, root.sendRate * decay);
      const peak = median(active.map((host) => host.peakRate));
      const measured = peak > 0 ? root.sendRate / peak : 0;
      const ratio = claimed > 0 && root.bytesPerSecond > 0 ? root.bytesPerSecond / claimed : measured;
      const { min, max } = root === registry.origin ? ORIGIN_SLOTS : { min: STREAMS, max: MAX_SEEDER_SLOTS };
      root.slots = ratio < 1.75 ? min : Math.max(min, Math.min(max, Math.round(STREAMS * ratio)));
    }
  }
}

/** Bytes that a thousandth of the stream stands for. */
export function bytesPerPermille({ need, isWhole }: Stream): number {
  return (need.bytes * (isWhole ? 1 : need.share)) / 1000;
}

/** Mean bytes per second of the stream, up to its last report. */
export function rateOf(stream: Stream): number {
  const bytes = (stream.need.permille - stream.beganAtPermille) * bytesPerPermille(stream);
  return (bytes * 1000) / Math.max(1, stream.reportedAtMs - stream.beganAtMs);
}

/** The upper median. 0 for no values. */
export function median(values: readonly number[]): number {
  return Float64Array.from(values).sort()[values.length >> 1] ?? 0;
}
