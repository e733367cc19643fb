import type { ShelvedHistory, ShelvedSummary } from '@quarry/summaries';
import { summarizeReadiness } from '../../packages/daemon/src/common/unready-reasons.ts';
import { forecastOf, readinessOf } from '../../packages/daemon/test/support/forecasts.ts';

const GIB = 2 ** 30;
const HOUR_MS = 3_600_000;
const EVERY_MS = 600_000;

/** Returns a sample summary of shelved snapshots for a cloud whose hosts are out of capacity. */
export function sampleShelved(): ShelvedSummary {
  const forecasts = [
    ...Array.from({ length: 340 }, () => forecastOf()),
    ...Array.from({ length: 48 }, () => forecastOf({ reason: 'no-capacity', missingCacheBytes: 25 * GIB })),
    ...Array.from({ length: 12 }, () => forecastOf({ reason: 'replicating' })),
    ...Array.from({ length: 100 }, () => forecastOf({ reason: 'old' }, { isRecent: false })),
  ];
  return summarizeReadiness({ ...readinessOf(forecasts), backgroundReads: { bytes: 310 * GIB, bytesPerSecond: 5e7 } });
}

/**
 * Returns a sample history of four nightly shelve/unshelve cycles. The seeder is down for three hours in the first
 * cycle, and the hosts are out of capacity in the last.
 */
export function sampleShelvedHistory(now: ShelvedSummary, nowMs: number): ShelvedHistory {
  const samples = [];
  for (let agoMs = 84 * HOUR_MS; agoMs > 0; agoMs -= EVERY_MS) {
    const hours = agoMs / HOUR_MS;
    if (hours > 75 && hours < 78) continue;
    const night = Math.min(1, Math.max(0, 1 + 3 * Math.cos((2 * Math.PI * hours) / 24)));
    const unready = Math.round(night * (hours < 12 ? now.recentSnapshots - now.readyRecentSnapshots : 4));
    const recentSnapshots = Math.round(100 + 300 * night);
    const storeBytes = (100 + unready) * 20 * GIB;
    samples.push({ atMs: nowMs - agoMs, recentSnapshots, readyRecentSnapshots: recentSnapshots - unready, storeBytes });
  }
  return { everyMs: EVERY_MS, samples };
}
