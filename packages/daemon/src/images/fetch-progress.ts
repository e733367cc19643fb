/** Counts the bytes of one `quarry fetch`, and reports its progress. */
import type { BytesBySource } from '@quarry/content';
import type { ChunkCounts } from '@quarry/download';
import type { Clock } from '@quarry/runtime';
import type { FetchCounts, Progress, Progressing } from '../common/call-types.ts';

/** Each report of progress wakes the process that asked for the image. */
const REPORT_EVERY_MS = 100;
export interface FetchProgress {
  readonly onCounts: (counts: Readonly<ChunkCounts>) => void;
  /** Called when the command has received `doneBytes` of the `totalBytes` that it will ask for. */
  readonly onSent: (doneBytes: number, totalBytes: number, fetched: BytesBySource) => void;
  /** `fetched`: what the downloads report. `dataBytes`: the size of the image without its zeros. */
  readonly countsOf: (fetched: readonly BytesBySource[], dataBytes: number) => FetchCounts;
}

export function createFetchProgress(clock: Clock, image: string, { onProgress }: Progressing): FetchProgress {
  let counts: Readonly<ChunkCounts> | undefined;
  let last = { step: '', atMs: 0 };
  const report = (progress: Progress): void => {
    const atMs = clock.now();
    if (progress.step === last.step && atMs - last.atMs < REPORT_EVERY_MS) return;
    last = { step: progress.step, atMs };
    onProgress?.({ ...progress, image });
  };
  const isFetching = (): boolean => counts !== undefined && storedBytesOf(counts) < counts.wantedBytes;
  return {
    onCounts(latest) {
      counts = latest;
      const { wantedBytes: totalBytes, bytesBySource } = latest;
      report({ step: 'fetching', doneBytes: storedBytesOf(latest), totalBytes, bytesBySource });
    },
    onSent(doneBytes, totalBytes, fetched) {
      if (!counts && fetched.origin > 0) report({ step: 'fetching', doneBytes, totalBytes, bytesBySource: fetched });
      else if (!isFetching()) report({ step: 'writing', doneBytes, totalBytes });
    },
    countsOf(fetched, dataBytes) {
      const sumOf = (source: keyof BytesBySource): number => fetched.reduce((sum, bytes) => sum + bytes[source], 0);
      const received = { local: 0, peer: sumOf('peer'), seeder: sumOf('seeder'), origin: sumOf('origin') };
      return {
        bytesBySource: { ...received, local: Math.max(0, dataBytes - totalOf(received)) },
        // The origin never compresses, and the counts lack the bytes that the download has read from it by itself.
        wireBytesBySource: { ...(counts?.wireBytesBySource ?? received), origin: received.origin },
        badChunks: counts?.badChunks ?? 0,
      };
    },
  };
}

function storedBytesOf({ presentBytes, bytesBySource }: Readonly<ChunkCounts>): number {
  return presentBytes + totalOf(bytesBySource);
}

function totalOf({ local, peer, seeder, origin }: BytesBySource): number {
  return local + peer + seeder + origin;
}
