/**
 * The download history, which `status`, `explain`, the metrics and the console all read.
 *   download-port      the interface through which callers record a download
 *   download-table     this host's running and recent downloads
 *   make-entry        builds an entry from the concurrent streams (`attribute-time`, `pressure`)
 *   limit-log          which configured limit delayed this host's data, and when
 *   explain-download   turns an entry into a human-readable explanation
 *   history-file        persists the recent entries across restarts (`log-file`)
 *   daily-totals       sums the entries per day for the last seven days
 */
export {
  createDailyTotals,
  dayOf,
  daySchema,
  parseSavedTotals,
  sumDays,
  toStoredDays,
  WEEK_DAYS,
} from './daily-totals.ts';
export type { DailyTotals, DayTotals, TotalsOfToday } from './daily-totals.ts';
export type * from './download-port.ts';
export { isDelivery, isFailure, notableDownloads, sourcesSchema } from './history-entry.ts';
export type { HistoryEntry, SlowUnshelve } from './history-entry.ts';
export { createDownloadTable, type DownloadTable, type UnshelveExplainer } from './download-table.ts';
export { explainDownload, explanationWithHosts, summaryWithHosts, withHostNames } from './explain-download.ts';
export { limitSchema, OWN_DOWNLOADS, OWN_READS, REPORT_VALID_MS, type Limit } from './limit-log.ts';
export type { HostFacts } from './make-entry.ts';
export { createPressureLog, createThreadTimeReader } from './pressure.ts';
export { createHistoryWriter, entrySchema, readHistory } from './history-file.ts';
export { createLogWriter, readLog, type LogFormat } from './log-file.ts';
