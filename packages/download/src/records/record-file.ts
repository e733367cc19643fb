/** Keeps the recent downloads in a file. If that cannot be read or written, they are lost, and a warning is logged. */
import { appendFile, readFile } from 'node:fs/promises';
import { errorCode, printable, replaceFile, type Logger } from '@quarry/runtime';
import { anyTable, tryJson, type Schema } from '@quarry/runtime/schema';
import * as v from 'valibot';
import { MAX_RECORDS, sourcesSchema, type DownloadRecord } from './download-record.ts';

/** When the file has this number of lines, it is written again without the old ones. */
const MAX_LINES = 2 * MAX_RECORDS;
/** Maximum number of records that wait for the disk. Further records are only kept in memory. */
const MAX_WAITING = 64;

/** The other fields are shown as they are. */
const recordSchema = v.looseObject({
  fetch: v.string(),
  image: v.string(),
  result: v.string(),
  durationMs: v.number(),
  bytesBySource: sourcesSchema,
  waits: anyTable,
  parts: v.array(anyTable),
  peers: v.array(anyTable),
  streams: v.number(),
  slowUnshelve: v.optional(v.looseObject(v.entriesFromList(['cause', 'reason', 'fix'], v.string()))),
}) as Schema<unknown> as Schema<DownloadRecord>;

/** Oldest first. Never rejects. */
export async function readRecords(path: string, logger: Logger): Promise<readonly DownloadRecord[]> {
  const text = await readFile(path, 'utf8').catch((error: unknown) => {
    if (errorCode(error) !== 'ENOENT') logger.warn('cannot read the list of recent downloads', { path, error });
    return '';
  });
  return text
    .split('\n')
    .flatMap((line) => tryJson(recordSchema, line) ?? []) // a crash can leave an incomplete line
    .slice(-MAX_RECORDS);
}

/** `recent` returns all records that the file should have, also those that wait for the disk. */
export function createRecordWriter(path: string, recent: () => readonly DownloadRecord[], logger: Logger) {
  // The first write replaces the file, whose last line may be incomplete.
  let lineCount = MAX_LINES;
  let waiting: DownloadRecord[] = [];
  let isFailing = false;
  let writing = Promise.resolve();
  const write = async (): Promise<void> => {
    const batch = waiting;
    waiting = [];
    if (batch.length === 0) return;
    try {
      if (lineCount + batch.length > MAX_LINES) {
        const all = recent();
        await replaceFile(path, textOf(all));
        lineCount = all.length;
      } else {
        // A failed write may have left a part of a line.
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
    add: (record: DownloadRecord): void => {
      if (waiting.length >= MAX_WAITING) return;
      waiting.push(record);
      writing = writing.then(write);
    },
    /** Resolves when all pending writes have succeeded or failed. */
    close: (): Promise<void> => writing,
  };
}

function textOf(records: readonly DownloadRecord[]): string {
  return records.map((record) => `${printable(JSON.stringify(record))}\n`).join('');
}
