/** Measures this node's current transfer rates. */
import type { Clock } from '@quarry/runtime';

/** Monotonically increasing counters. */
type Counters<Name extends string> = Readonly<Record<Name, number>>;

/** A ring buffer of recent per-second counter increments. */
export interface RateRing<Name extends string> {
  /** The mean rate per second over the last `seconds`. */
  rate(name: Name, seconds?: number): number;
  stop(): void;
}

const SAMPLE_MS = 1000;

/**
 * Samples the counters once per second. If a sample is delayed, its increment is spread over the missed seconds, so
 * that the ring stays aligned with the clock.
 */
export function createRateRing<Name extends string>(
  clock: Clock,
  read: () => Counters<Name>,
  { seconds }: { readonly seconds: number },
): RateRing<Name> {
  let last = read();
  const names = Object.keys(last) as Name[];
  const rings = new Map(names.map((name) => [name, new Float64Array(seconds)]));
  let lastSecond = Math.floor(clock.now() / SAMPLE_MS);
  let known = 0;
  let cancel = (): void => {};
  const sample = (): void => {
    const second = Math.floor(clock.now() / SAMPLE_MS);
    const passed = second - lastSecond;
    if (passed > 0) {
      const next = read();
      for (const [name, ring] of rings) {
        const each = Math.max(0, next[name] - last[name]) / passed;
        for (let ago = Math.min(passed, seconds) - 1; ago >= 0; ago -= 1) ring[(second - 1 - ago) % seconds] = each;
      }
      known = Math.min(seconds, known + passed);
      last = next;
      lastSecond = second;
    }
    cancel = clock.after((second + 1) * SAMPLE_MS - clock.now(), sample);
  };
  sample();
  return {
    rate(name, over = 5) {
      const count = Math.min(known, over);
      const ring = rings.get(name);
      let sum = 0;
      for (let ago = 1; ago <= count; ago += 1) sum += ring?.[(lastSecond - ago) % seconds] ?? 0;
      return count === 0 ? 0 : sum / count;
    },
    stop: () => cancel(),
  };
}
