/**
 * Persists the recent downloads in a file. If the file cannot be read or written, the entries are lost and a warning is
 * logged.
 */
import { appendFile, readFile } from 'node:fs/promises';
import { errorCode, printable, replaceFile, type Logger } from '@quarry/runtime';
import { anyTable, tryJson, tryParse, type Schema } from '@quarry/runtime/schema';
import * as v from 'valibot';
import { MAX_ENTRIES, sourcesSchema, type HistoryEntry } from './history-entry.ts';

/** Number of lines at which the file is rewritten without the old entries. */
const MAX_LINES = 2 * MAX_ENTRIES;
/** Maximum number of entries queued for writing. Further entries are only kept in memory. */
const MAX_WAITING = 64;

/** Fields that are not listed here are displayed without validation. */
const entrySchema = v.looseObject({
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

/** Reads the saved entries, oldest first. Never rejects. */
export async function readHistory(path: string, logger: Logger): Promise<readonly HistoryEntry[]> {
  const lines = await readLines(path).catch((error: unknown) => {
    logger.warn('cannot read the list of recent downloads', { path, error });
    return [];
  });
  return lines.flatMap((line) => tryParse(entrySchema, migrate(line)) ?? []).slice(-MAX_ENTRIES);
}

async function readLines(path: string): Promise<readonly Record<string, unknown>[]> {
  const text = await readFile(path, 'utf8').catch((error: unknown) => {
    if (errorCode(error) === 'ENOENT') return '';
    throw error;
  });
  const lines = text.split('\n').map((line) => tryJson(anyTable, line));
  return lines.filter((line) => line !== undefined); // a crash can leave an incomplete line
}

/** Converts an entry of the first format, in which two fields had other names. */
function migrate({ trouble, beside, ...entry }: Record<string, unknown>): Record<string, unknown> {
  return {
    ...(trouble !== undefined && { swarmProblem: trouble }),
    ...(beside !== undefined && { overlappingDownloads: beside }),
    ...entry,
  };
}

/** Returns the entries that this version cannot read. They stay in the file for the version that wrote them. */
async function readUnknown(path: string): Promise<readonly object[]> {
  return (await readLines(path)).filter((line) => !v.is(entrySchema, line)).slice(-MAX_ENTRIES);
}

/** `recent` must return all entries that the file should contain, including those that are still queued for writing. */
export function createHistoryWriter(path: string, recent: () => readonly HistoryEntry[], logger: Logger) {
  // Make the first write replace the file, because its last line may be incomplete.
  let lineCount = MAX_LINES;
  let waiting: HistoryEntry[] = [];
  let isFailing = false;
  let writing = Promise.resolve();
  const write = async (): Promise<void> => {
    const batch = waiting;
    waiting = [];
    if (batch.length === 0) return;
    try {
      if (lineCount + batch.length > MAX_LINES) {
        const all = recent();
        await replaceFile(path, textOf([...(await readUnknown(path)), ...all]));
        lineCount = all.length;
      } else {
        // Start on a new line after a failed write, which may have left a partial line.
        await appendFile(path, `${isFailing ? '\n' : ''}${textOf(batch)}`, { mode: 0o600 });
        lineCount += batch.length;
      }
      isFailing = false;
    } catch (error) {
      if (!isFailing) logger.warn('cannot save the list of recent downloads', { path, error });
      isFailing = true;
    }
  };
  return {
    add: (entry: HistoryEntry): void => {
      if (waiting.length >= MAX_WAITING) return;
      waiting.push(entry);
      writing = writing.then(write);
    },
    /** Resolves when all pending writes have succeeded or failed. */
    close: (): Promise<void> => writing,
  };
}

function textOf(entries: readonly object[]): string {
  return entries.map((entry) => `${printable(JSON.stringify(entry))}\n`).join('');
}
