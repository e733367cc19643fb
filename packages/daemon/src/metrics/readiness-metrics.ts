import { unreadyReasons } from '@quarry/pins';
import type { Readiness } from '@quarry/pins';
import { summarizeReadiness } from '../common/unready-reasons.ts';
import type { Metrics } from './metrics.ts';

/** Sets the `quarry_shelved_*` metrics. If `readiness` is undefined, the previous counts are left in place. */
export function setReadiness(metrics: Metrics, readiness: Readiness | undefined): void {
  metrics.set('quarry_shelved_count_is_exact', Number(readiness !== undefined && !readiness.caveat));
  if (!readiness) return;
  const summary = summarizeReadiness(readiness);
  metrics.set('quarry_shelved_snapshots', summary.snapshots);
  metrics.set('quarry_shelved_ready_snapshots', summary.readySnapshots);
  metrics.set('quarry_shelved_store_bytes', summary.storeBytes);
  metrics.set('quarry_shelved_recent_snapshots', summary.recentSnapshots);
  metrics.set('quarry_shelved_ready_recent_snapshots', summary.readyRecentSnapshots);
  metrics.set('quarry_shelved_missing_cache_bytes', summary.missingCacheBytes);
  metrics.set('quarry_shelved_background_read_bytes_total', summary.backgroundReads.bytes);
  for (const reason of unreadyReasons) {
    const snapshots = summary.reasons.find((found) => found.reason === reason)?.snapshots ?? 0;
    metrics.set('quarry_shelved_unready_snapshots', snapshots, { reason });
  }
}
