/** Current rates of this node: of all its traffic, and of each download. */
import type { TransferSummary } from '@quarry/console';
import type { Clock } from '@quarry/runtime';
import type { Fetcher } from '@quarry/tracker';

/** Counters that only grow. */
type Counters<Name extends string> = Readonly<Record<Name, number>>;

/** The increase of counters in each of the last seconds. */
export interface RateRing<Name extends string> {
  /** Mean of the last `seconds`, per second. */
  rate(name: Name, seconds?: number): number;
  stop(): void;
}

const SAMPLE_MS = 1000;

/**
 * Takes a sample once a second. If it comes late, its bytes are spread over the missed seconds, so the ring follows the
 * clock.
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
      [last, lastSecond] = [next, second];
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

export interface TransferSummariesDeps {
  readonly clock: Clock;
  readonly self: { readonly peer: string; readonly zone: string };
  readonly fetches: Fetcher['fetches'];
}

/** Minimum time between two samples from which a rate is computed. */
const MIN_SAMPLE_MS = 400;
/** Rates are averages over this time. */
const RATE_MS = 5000;

interface Sample {
  readonly atMs: number;
  readonly bytes: number;
}

/** The downloads of this daemon. A rate covers the time since the last call; between calls nothing is counted. */
export function createTransferSummaries(deps: TransferSummariesDeps): () => readonly TransferSummary[] {
  const { clock, self } = deps;
  const samples = new Map<number, readonly Sample[]>();
  return () => {
    const [nowMs, wallMs] = [clock.now(), clock.wallMs()];
    const summaries: TransferSummary[] = [];
    const fetches = deps.fetches();
    const running = new Set(fetches.map(({ id }) => id));
    for (const id of samples.keys()) if (!running.has(id)) samples.delete(id);
    for (const { id, label, beganAtMs, wantedBytes, fetchedBytes, bytesBySource } of fetches) {
      if (label === undefined) continue; // a part of another, which is shown
      const before = (samples.get(id) ?? [{ atMs: beganAtMs, bytes: bytesBySource.local }]).filter(
        ({ atMs }, index, all) => nowMs - atMs <= RATE_MS || index === all.length - 1,
      );
      const [since] = before;
      const passedMs = nowMs - (since?.atMs ?? nowMs);
      const rate = passedMs >= MIN_SAMPLE_MS ? ((fetchedBytes - (since?.bytes ?? 0)) * 1000) / passedMs : 0;
      const isNew = nowMs - (before.at(-1)?.atMs ?? -Infinity) >= MIN_SAMPLE_MS;
      samples.set(id, isNew ? [...before, { atMs: nowMs, bytes: fetchedBytes }] : before);
      summaries.push({
        fetch: String(id),
        image: label,
        node: self.peer,
        zone: self.zone,
        via: 'swarm',
        beganAtMs: wallMs - (nowMs - beganAtMs),
        doneBytes: fetchedBytes,
        totalBytes: wantedBytes,
        bytesBySource,
        bytesPerSecond: rate,
        etaMs: rate > 0 ? ((wantedBytes - fetchedBytes) * 1000) / rate : null,
      });
    }
    return summaries;
  };
}
