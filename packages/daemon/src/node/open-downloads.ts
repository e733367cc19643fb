/** Wires the download table to its state files, the metrics and the trace exporter. */
import { join } from 'node:path';
import { createDailyTotals, createDownloadTable, createHistoryWriter } from '@quarry/download/history';
import { parseSavedTotals, readHistory, type HostFacts } from '@quarry/download/history';
import { readSaved, type Lifecycle } from '@quarry/runtime';
import { createSaver } from '../common/state-file.ts';
import { reportDownloads } from '../metrics/download-metrics.ts';
import type { Metrics } from '../metrics/metrics.ts';
import { openTraceExport } from '../metrics/open-trace-export.ts';
import type { Base } from './base.ts';
import type { Disk } from './open-disk.ts';

/** The daily totals are saved within this time, which bounds how many Glance store reads go uncounted after a crash. */
const SAVE_TOTALS_MS = 10_000;

export async function openDownloads(
  deps: Pick<Base & Disk, 'config' | 'clock' | 'logger' | 'self'> & { readonly metrics: Metrics },
  host: HostFacts,
  lifecycle: Lifecycle,
) {
  const { config, clock, logger, self, metrics } = deps;
  const traces = await openTraceExport(config, deps, lifecycle);
  const historyPath = join(config.node.dataDirectory, 'fetches.jsonl');
  const place = { node: self.peer, zone: self.zone };
  const downloads = createDownloadTable({ ...host, clock, place }, await readHistory(historyPath, logger));
  const history = () => downloads.history();
  const writer = createHistoryWriter(historyPath, history, logger);
  lifecycle.onClose('the download history', () => writer.close());

  const path = join(config.node.dataDirectory, 'totals.json');
  const saved = await readSaved(path, parseSavedTotals, (details) =>
    logger.warn('the daily totals were lost', details),
  );
  const content = (): unknown => ({ ...dailyTotals.saved(), peer: self.peer });
  const save = createSaver(deps, lifecycle, { path, what: 'the daily totals', content, withinMs: SAVE_TOTALS_MS });
  // The tracker keeps the totals of a host's previous identity, so reporting them again would count them twice.
  const isRenewed = saved?.peer !== undefined && saved.peer !== self.peer;
  const dailyTotals = createDailyTotals({ clock, history, onChange: save }, isRenewed ? { ...saved, days: [] } : saved);

  reportDownloads(downloads, metrics);
  downloads.onEnded((entry, { traceparent }) => {
    writer.add(entry);
    dailyTotals.addDownload(entry);
    traces?.add(entry, traceparent);
  });
  return { downloads, dailyTotals };
}
