/**
 * Persists a bounded list as one JSON object per line. If the file cannot be read or written, the entries are lost and
 * a warning is logged.
 */
import { appendFile, readFile } from 'node:fs/promises';
import { errorCode, printable, replaceFile, type Logger } from '@quarry/runtime';
import { anyTable, tryJson, tryParse, type Schema } from '@quarry/runtime/schema';
import * as v from 'valibot';

export interface LogFormat<Entry> {
  readonly schema: Schema<Entry>;
  /** The file is rewritten without the old entries when it has twice this many. */
  readonly maxEntries: number;
  /** Converts a line of an earlier format. */
  readonly migrate?: (line: Record<string, unknown>) => Record<string, unknown>;
}

export interface LogWriter<Entry> {
  readonly add: (entry: Entry) => void;
  /** Resolves when all pending writes have succeeded or failed. */
  readonly close: () => Promise<void>;
}

/** Maximum number of entries queued for writing. Beyond this, the next write replaces the file. */
const MAX_WAITING = 64;

/** Reads the saved entries, oldest first. Never rejects. */
export async function readLog<Entry>(
  path: string,
  format: LogFormat<Entry>,
  logger: Logger,
): Promise<readonly Entry[]> {
  const { schema, maxEntries, migrate = (line) => line } = format;
  const lines = await readLines(path).catch((error: unknown) => {
    logger.warn('cannot read a history file', { path, error });
    return [];
  });
  return lines.flatMap((line) => tryParse(schema, migrate(line)) ?? []).slice(-maxEntries);
}

async function readLines(path: string): Promise<readonly Record<string, unknown>[]> {
  const text = await readFile(path, 'utf8').catch((error: unknown) => {
    if (errorCode(error) === 'ENOENT') return '';
    throw error;
  });
  const lines = text.split('\n').map((line) => tryJson(anyTable, line));
  return lines.filter((line) => line !== undefined); // a crash can leave an incomplete line
}

/** Returns the entries that this version cannot read. They stay in the file for the version that wrote them. */
async function readUnknown<Entry>(path: string, { schema, maxEntries }: LogFormat<Entry>): Promise<readonly object[]> {
  return (await readLines(path)).filter((line) => !v.is(schema, line)).slice(-maxEntries);
}

/** `recent` must return all entries that the file should contain, including those that are still queued for writing. */
export function createLogWriter<Entry extends object>(
  path: string,
  format: LogFormat<Entry>,
  recent: () => readonly Entry[],
  logger: Logger,
): LogWriter<Entry> {
  const maxLines = 2 * format.maxEntries;
  // Make the first write replace the file, because its last line may be incomplete.
  let lineCount = maxLines;
  let waiting: Entry[] = [];
  let hasDropped = false;
  let isFailing = false;
  let writing = Promise.resolve();
  const write = async (): Promise<void> => {
    const batch = waiting;
    waiting = [];
    if (hasDropped) lineCount = maxLines;
    hasDropped = false;
    if (batch.length === 0) return;
    try {
      if (lineCount + batch.length > maxLines) {
        const all = recent();
        await replaceFile(path, textOf([...(await readUnknown(path, format)), ...all]));
        lineCount = all.length;
      } else {
        // Start on a new line after a failed write, which may have left a partial line.
        await appendFile(path, `${isFailing ? '\n' : ''}${textOf(batch)}`, { mode: 0o600 });
        lineCount += batch.length;
      }
      isFailing = false;
    } catch (error) {
      if (!isFailing) logger.warn('cannot save a history file', { path, error });
      isFailing = true;
    }
  };
  return {
    add: (entry: Entry): void => {
      hasDropped ||= waiting.length >= MAX_WAITING;
      if (hasDropped) return;
      waiting.push(entry);
      writing = writing.then(write);
    },
    close: (): Promise<void> => writing,
  };
}

function textOf(entries: readonly object[]): string {
  return entries.map((entry) => `${printable(JSON.stringify(entry))}\n`).join('');
}
