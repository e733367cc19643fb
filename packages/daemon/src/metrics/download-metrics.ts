import type { DownloadTable } from '@quarry/download/history';
import type { Metrics } from './metrics.ts';

/** Derives all download metrics from the download table. */
export function reportDownloads(downloads: DownloadTable, metrics: Metrics): void {
  downloads.onEnded(({ via, result, durationMs }) => {
    if (via === 'shelve') return; // describes how an upload was deduplicated, and downloads nothing
    metrics.count('quarry_fetches_total', 1, { via, result });
    metrics.observe('quarry_fetch_seconds', durationMs / 1000, { via, result });
  });
  metrics.onScrape(() => {
    const running = downloads.running();
    const missingBytes = running.reduce((sum, { totalBytes, doneBytes }) => sum + (totalBytes ?? 0) - doneBytes, 0);
    metrics.set('quarry_fetches_active', running.length);
    metrics.set('quarry_fetch_missing_bytes', missingBytes);
    for (const [via, bytesBySource] of downloads.bytesByVia())
      for (const [source, bytes] of Object.entries(bytesBySource))
        metrics.set('quarry_fetched_bytes_total', bytes, { via, source });
  });
}
