import type { Overview } from '@quarry/summaries';
import type { Abortable, Clock } from '@quarry/runtime';

/** Time series recorded during one download method's run. Times are in milliseconds since the start of the storm. */
export interface Timeline {
  /** Cumulative bytes that the Glance store has sent since the first point. */
  readonly points: readonly { readonly atMs: number; readonly bytes: number }[];
  /** Host progress as reported by the seeder. Empty if there is no seeder. */
  readonly frames: readonly { readonly atMs: number; readonly hosts: Overview['hosts'] }[];
}

export interface TimelineSources {
  readonly clock: Clock;
  /** Reads the cumulative number of bytes that the Glance store has sent. */
  readonly readStoreBytes: (options: Abortable) => Promise<number>;
  readonly readOverview?: ((options: Abortable) => Promise<Overview>) | undefined;
}

const FIRST_EVERY_MS = 1000;
const MAX_POINTS = 180;
const MAX_FRAMES = 48;

/**
 * Samples the store's byte counter and the seeder's overview until the signal aborts. Failed samples are skipped, so it
 * never rejects.
 */
export async function recordTimeline(sources: TimelineSources, startMs: number, options: Abortable): Promise<Timeline> {
  const { clock, readStoreBytes, readOverview } = sources;
  // Sample each source in its own loop, so that a hung seeder does not stop the sampling of the store.
  const [counts, overviews] = await Promise.all([
    sample(clock, MAX_POINTS, readStoreBytes, options),
    readOverview
      ? sample(clock, MAX_FRAMES, async (readOptions) => (await readOverview(readOptions)).hosts, options)
      : [],
  ]);
  const first = counts[0]?.value ?? 0;
  return {
    points: counts.map(({ atMs, value }) => ({ atMs: atMs - startMs, bytes: value - first })),
    frames: overviews.map(({ atMs, value }) => ({ atMs: atMs - startMs, hosts: value })),
  };
}

/**
 * Samples `read` periodically. Whenever there are more than `max` samples, it drops every other one and doubles the
 * interval.
 */
async function sample<T>(
  clock: Clock,
  max: number,
  read: (options: Abortable) => Promise<T>,
  { signal }: Abortable,
): Promise<readonly { readonly atMs: number; readonly value: T }[]> {
  let samples: { atMs: number; value: T }[] = [];
  let everyMs = FIRST_EVERY_MS;
  while (!signal.aborted) {
    const atMs = clock.now(); // a busy harness may process the response much later
    const value = await read({ signal }).catch(() => undefined); // an unresponsive daemon leaves a gap
    if (value !== undefined) samples.push({ atMs, value });
    if (samples.length > max) {
      samples = samples.filter((_, index) => index % 2 === 0);
      everyMs *= 2;
    }
    await clock.sleep(everyMs, { signal }).catch(() => {}); // the loop condition handles the abort
  }
  return samples;
}
