import { appendFile, readFile } from 'node:fs/promises';
import type { FetchSummary } from '@quarry/console';
import { printable, replaceFile } from '@quarry/runtime';
import type { Logger } from '@quarry/runtime';
import { anyTable, tryJson } from '@quarry/runtime/schema';
import type { Schema } from '@quarry/runtime/schema';
import * as v from 'valibot';
import type { Part, TimeByCause } from './attribute-time.ts';
import { sourcesSchema } from './daily-totals.ts';

const MAX_RECORDS = 256;
/** When the file has this number of lines, it is written again without the old ones. */
const MAX_LINES = 2 * MAX_RECORDS;
/** Maximum number of records that wait for the disk. Further records are only kept in memory. */
const MAX_WAITING = 64;

/**
 * Keeps the last fetches of a node in memory and in a file. Never rejects: if the file cannot be read or written, its
 * records are lost and a warning is logged.
 */
export async function openFetchRecords(deps: { readonly logger: Logger }, path: string) {
  const { logger } = deps;
  const lines = await readFile(path, 'utf8').catch((error: NodeJS.ErrnoException) => {
    if (error.code !== 'ENOENT') logger.warn('cannot read the list of recent downloads', { path, error });
    return '';
  });
  let records = lines
    .split('\n')
    .flatMap((line) => tryJson(recordSchema, line) ?? []) // a crash can leave an incomplete line
    .slice(-MAX_RECORDS);
  let inFile = lines === '' ? 0 : MAX_LINES;
  let waiting: FetchRecord[] = [];
  let isFailing = false;
  let writing = Promise.resolve();
  const write = async (): Promise<void> => {
    const batch = waiting;
    waiting = [];
    if (batch.length === 0) return;
    try {
      if (inFile + batch.length > MAX_LINES) {
        const all = records; // what waited is among them
        await replaceFile(path, textOf(all));
        inFile = all.length;
      } else {
        // A failed write may have left a part of a line.
        await appendFile(path, `${isFailing ? '\n' : ''}${textOf(batch)}`, { mode: 0o600 });
        inFile += batch.length;
      }
      isFailing = false;
    } catch (error) {
      if (!isFailing) logger.warn('cannot save the list of recent downloads', { path, error });
      isFailing = true;
    }
  };
  return {
    /** The newest first. */
    list: (): readonly FetchRecord[] => records.toReversed(),
    find: (fetch: string): FetchRecord | undefined => records.find((record) => record.fetch === fetch),
    add(record: FetchRecord): void {
      records = [...records, record].slice(-MAX_RECORDS);
      if (waiting.length >= MAX_WAITING) return;
      waiting.push(record);
      writing = writing.then(write);
    },
    /** Resolves when all pending writes have succeeded or failed. */
    close: (): Promise<void> => writing,
  };
}

function textOf(records: readonly FetchRecord[]): string {
  return records.map((record) => `${printable(JSON.stringify(record))}\n`).join('');
}

/** The other fields are shown as they are. */
const recordSchema = v.looseObject({
  fetch: v.string(),
  image: v.string(),
  durationMs: v.number(),
  bytesBySource: sourcesSchema,
  waits: anyTable,
  parts: v.array(anyTable),
  peers: v.array(anyTable),
  streams: v.number(),
}) as Schema<unknown> as Schema<FetchRecord>;

/** What a node remembers of a fetch that ended: some 2 KB of JSON. Times of parts are milliseconds since it began. */
export interface FetchRecord
  extends Pick<
    FetchSummary,
    'fetch' | 'image' | 'via' | 'beganAtMs' | 'durationMs' | 'isOk' | 'error' | 'bytesBySource'
  > {
  /** Message of the error, if it is known. */
  readonly message?: string | undefined;
  /** Why the download could not use other hosts, if that is known: an error code, or a word such as `no-hash`. */
  readonly trouble?: string | undefined;
  /** The sum is the duration; causes without any are left out. */
  readonly waits: Readonly<Partial<TimeByCause>>;
  /** Periods of the download with their main cause. Neighbours with the same cause are merged. */
  readonly parts: readonly Part[];
  /** The peers that took most of the time. */
  readonly peers: readonly PeerUse[];
  /** Number of streams that ran during the download. */
  readonly streams: number;
  /** Number of other downloads that ended during this one. Their waits cannot be separated from its own. */
  readonly beside: number;
}

export interface PeerUse {
  readonly peer: string;
  readonly bytes: number;
  /** Sum of the durations of all streams from the peer. */
  readonly ms: number;
  /** Whether the peer has sent wrong data. */
  readonly isCorrupt: boolean;
}
