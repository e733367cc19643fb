import type { Overview } from '@quarry/summaries';
import type { Abortable, Clock } from '@quarry/runtime';

/** What was measured while a contestant played. Times are milliseconds since the start of the storm. */
export interface Course {
  /** Bytes that have left the store since the first point. */
  readonly points: readonly { readonly atMs: number; readonly bytes: number }[];
  /** The hosts as the seeder showed them. Empty without a seeder. */
  readonly frames: readonly { readonly atMs: number; readonly hosts: Overview['hosts'] }[];
}

export interface CourseSources {
  readonly clock: Clock;
  /** A counter of the bytes that left the store. */
  readonly readOriginBytes: (options: Abortable) => Promise<number>;
  readonly readOverview?: ((options: Abortable) => Promise<Overview>) | undefined;
}

const FIRST_EVERY_MS = 1000;
const MAX_POINTS = 180;
const MAX_FRAMES = 48;

/** Samples the store and the seeder until the signal aborts. A sample that fails is left out. Never rejects. */
export async function recordCourse(sources: CourseSources, startMs: number, options: Abortable): Promise<Course> {
  const { clock, readOriginBytes, readOverview } = sources;
  // One loop for each source, so that a seeder that hangs does not stop the samples of the store.
  const [counts, overviews] = await Promise.all([
    sample(clock, MAX_POINTS, readOriginBytes, options),
    readOverview ? sample(clock, MAX_FRAMES, async (late) => (await readOverview(late)).hosts, options) : [],
  ]);
  const first = counts[0]?.value ?? 0;
  return {
    points: counts.map(({ atMs, value }) => ({ atMs: atMs - startMs, bytes: value - first })),
    frames: overviews.map(({ atMs, value }) => ({ atMs: atMs - startMs, hosts: value })),
  };
}

/** When there are more than `max` samples, every second one is dropped and the interval doubles. */
async function sample<T>(
  clock: Clock,
  max: number,
  read: (options: Abortable) => Promise<T>,
  { signal }: Abortable,
): Promise<readonly { readonly atMs: number; readonly value: T }[]> {
  let samples: { atMs: number; value: T }[] = [];
  let everyMs = FIRST_EVERY_MS;
  while (!signal.aborted) {
    const atMs = clock.now(); // a busy harness may see the answer much later
    const value = await read({ signal }).catch(() => undefined); // a daemon that does not answer leaves a gap
    if (value !== undefined) samples.push({ atMs, value });
    if (samples.length > max) {
      samples = samples.filter((_, index) => index % 2 === 0);
      everyMs *= 2;
    }
    await clock.sleep(everyMs, { signal }).catch(() => {}); // the loop condition sees the signal
  }
  return samples;
}
