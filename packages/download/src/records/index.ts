/**
 * Download records, which `status`, `explain`, the metrics and the console all read.
 *   download-port      the interface through which callers record a download
 *   download-table     this host's running and recent downloads
 *   make-record        builds a record from the concurrent streams (`attribute-time`, `pressure`)
 *   explain-download   turns a record into a human-readable explanation
 *   record-file        persists the recent records across restarts
 *   daily-totals       sums the records per day for the last seven days
 */
export { createDailyTotals, dayOf, daySchema, parseSavedTotals, sumDays, WEEK_DAYS } from './daily-totals.ts';
export type { DailyTotals, DayTotals, TotalsOfToday } from './daily-totals.ts';
export type * from './download-port.ts';
export { isDelivery, isFailure, notableDownloads, sourcesSchema } from './download-record.ts';
export type { DownloadRecord, SlowUnshelve } from './download-record.ts';
export { createDownloadTable, type DownloadTable, type UnshelveExplainer } from './download-table.ts';
export { explanationWithHosts, summaryWithHosts, withHostNames } from './explain-download.ts';
export type { HostFacts } from './make-record.ts';
export { createPressureLog, createThreadReader } from './pressure.ts';
export { createRecordWriter, readRecords } from './record-file.ts';
