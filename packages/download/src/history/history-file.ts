/** Persists the recent downloads in a file. */
import type { Logger } from '@quarry/runtime';
import { anyTable, type Schema } from '@quarry/runtime/schema';
import * as v from 'valibot';
import { MAX_ENTRIES, sourcesSchema, type HistoryEntry } from './history-entry.ts';
import { createLogWriter, readLog, type LogFormat, type LogWriter } from './log-file.ts';

/** Fields that are not listed here are displayed without validation. */
export const entrySchema = v.looseObject({
  fetch: v.string(),
  image: v.string(),
  result: v.string(),
  durationMs: v.number(),
  bytesBySource: sourcesSchema,
  waits: anyTable,
  parts: v.array(anyTable),
  peers: v.array(anyTable),
  streams: v.number(),
  limits: v.optional(v.array(anyTable)),
  slowUnshelve: v.optional(v.looseObject(v.entriesFromList(['cause', 'reason', 'fix'], v.string()))),
}) as Schema<unknown> as Schema<HistoryEntry>;

const FORMAT: LogFormat<HistoryEntry> = {
  schema: entrySchema,
  maxEntries: MAX_ENTRIES,
  migrate,
};

/** See `readLog`. */
export function readHistory(path: string, logger: Logger): Promise<readonly HistoryEntry[]> {
  return readLog(path, FORMAT, logger);
}

/** See `createLogWriter`. */
export function createHistoryWriter(
  path: string,
  recent: () => readonly HistoryEntry[],
  logger: Logger,
): LogWriter<HistoryEntry> {
  return createLogWriter(path, FORMAT, recent, logger);
}

/** Converts an entry of the first format, in which two fields had other names. */
function migrate({ trouble, beside, ...entry }: Record<string, unknown>): Record<string, unknown> {
  return {
    ...(trouble !== undefined && { swarmProblem: trouble }),
    ...(beside !== undefined && { overlappingDownloads: beside }),
    ...entry,
  };
}
