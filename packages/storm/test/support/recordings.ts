import type { UnshelveResult } from '../../src/run/load-test-result.ts';
import type { Recording } from '../../src/watch/watch-storm.ts';

/** Returns one unshelve for each of the hosts `h0`, `h1`, …, with the given durations. */
export function unshelved(...durations: readonly (number | undefined)[]): readonly UnshelveResult[] {
  return durations.map((seconds, i) => ({
    host: `h${i}`,
    image: 'image',
    startedSeconds: 1,
    seconds,
    cause: undefined,
  }));
}

/**
 * Returns a recording of a store that sends at a constant rate, sampled every 1.5 s, with one frame that shows a
 * running download.
 */
export function recorded(seconds: number, bytesPerSecond: number): Recording {
  const bytesBySource = { local: 0, peer: 90, seeder: 10, origin: 0 };
  const downloads = { running: 1, done: 0, failed: 0 };
  const host = { host: 'h0', zone: '', downloads, totalBytes: 400, bytesBySource, elapsedMs: 5000, etaMs: null };
  return {
    points: Array.from({ length: seconds / 1.5 + 1 }, (_, i) => ({ atMs: 1500 * i, bytes: 1.5 * i * bytesPerSecond })),
    frames: [{ atMs: 5000, hosts: [{ ...host, cause: 'slow host h1' }] }],
    sourcesByHost: new Map([['h0', bytesBySource]]),
  };
}
