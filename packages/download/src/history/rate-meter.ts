import { receivedOf, totalOf, type DownloadBytes } from '@quarry/content';
import type { Clock } from '@quarry/runtime';
import type { RunningSummary } from '@quarry/summaries';

/** Measures the throughput of one download. There is no timer: each call to `measure` takes a sample. */
export interface RateMeter {
  measure(
    bytes: DownloadBytes,
  ): Pick<RunningSummary, 'bytesBySource' | 'doneBytes' | 'totalBytes' | 'bytesPerSecond' | 'etaMs'>;
}

/** Minimum interval over which a rate is computed. */
const MIN_SAMPLE_MS = 400;
/** The rate is averaged over this window, or since the last sample if that is older. */
const RATE_MS = 5000;

export function createRateMeter(clock: Clock): RateMeter {
  let latest = { atMs: clock.now(), receivedBytes: 0 };
  let samples = [latest];
  return {
    measure({ bytesBySource, missingBytes }) {
      const now = { atMs: clock.now(), receivedBytes: receivedOf(bytesBySource) };
      samples = samples.filter(({ atMs }) => now.atMs - atMs <= RATE_MS);
      const since = samples[0] ?? latest;
      const passedMs = now.atMs - since.atMs;
      const rate = passedMs < MIN_SAMPLE_MS ? 0 : (1000 * (now.receivedBytes - since.receivedBytes)) / passedMs;
      if (now.atMs - latest.atMs >= MIN_SAMPLE_MS) {
        latest = now;
        samples.push(now);
      }
      const doneBytes = totalOf(bytesBySource);
      const totalBytes = doneBytes + missingBytes;
      return {
        bytesBySource,
        doneBytes,
        totalBytes: totalBytes > 0 ? totalBytes : null,
        bytesPerSecond: Math.max(0, rate),
        etaMs: rate > 0 ? (1000 * missingBytes) / rate : null,
      };
    },
  };
}
