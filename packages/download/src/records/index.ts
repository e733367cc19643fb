/**
 * The record of each download. `status`, `explain`, the metrics and the console all read it.
 *   download-port      how a caller gets a record for its download
 *   download-table     the running and the recent downloads of this host
 *   make-record        completes a record with the streams of its time (`attribute-time`, `pressure`)
 *   explain-download   puts a record into words
 *   record-file        keeps the recent records over a restart
 *   daily-totals       adds them up for each of the last seven days
 */
export { createDailyTotals, dayOf, daySchema, parseSavedTotals, sumDays, WEEK_DAYS } from './daily-totals.ts';
export type { DailyTotals, DayTotals, TotalsOfToday } from './daily-totals.ts';
export type * from './download-port.ts';
export { isDelivery, isFailure, notableDownloads, sourcesSchema } from './download-record.ts';
export type { DownloadRecord, SlowUnshelve } from './download-record.ts';
export { createDownloadTable, type DownloadTable } from './download-table.ts';
export { explanationWithHosts, summaryWithHosts, withHostNames } from './explain-download.ts';
export type { HostFacts } from './make-record.ts';
export { createPressureLog, createThreadReader } from './pressure.ts';
export { createRecordWriter, readRecords } from './record-file.ts';
