/** Wires the download table to its state files, the metrics and the trace exporter. */
import { join } from 'node:path';
import { createDailyTotals, createDownloadTable, createRecordWriter } from '@quarry/download/records';
import { parseSavedTotals, readRecords, type HostFacts } from '@quarry/download/records';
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
  const recordPath = join(config.node.dataDirectory, 'fetches.jsonl');
  const place = { node: self.peer, zone: self.zone };
  const downloads = createDownloadTable({ ...host, clock, place }, await readRecords(recordPath, logger));
  const records = () => downloads.records();
  const writer = createRecordWriter(recordPath, records, logger);
  lifecycle.onClose('the download history', () => writer.close());

  const path = join(config.node.dataDirectory, 'totals.json');
  const saved = await readSaved(path, parseSavedTotals, (details) =>
    logger.warn('the daily totals were lost', details),
  );
  const content = (): unknown => dailyTotals.saved();
  const save = createSaver(deps, lifecycle, { path, what: 'the daily totals', content, withinMs: SAVE_TOTALS_MS });
  const dailyTotals = createDailyTotals({ clock, records, onChange: save }, saved);

  reportDownloads(downloads, metrics);
  downloads.onEnded((record, { traceparent }) => {
    writer.add(record);
    dailyTotals.addDownload(record);
    traces?.add(record, traceparent);
  });
  return { downloads, dailyTotals };
}
