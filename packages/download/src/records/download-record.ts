import { isSuccess } from '@quarry/content';
import type { BytesBySource, DownloadResult } from '@quarry/content';
import type { Schema } from '@quarry/runtime/schema';
import type { DownloadSummary, UnshelveCause } from '@quarry/summaries';
import * as v from 'valibot';
import type { Part, TimeByCause } from './attribute-time.ts';
import type { DownloadVia } from './download-port.ts';

/** The record of a download that has ended: some 2 KB of JSON. */
export interface DownloadRecord
  extends Pick<DownloadSummary, 'fetch' | 'image' | 'beganAtMs' | 'durationMs' | 'error' | 'bytesBySource'> {
  readonly via: DownloadVia;
  readonly result: DownloadResult;
  /** Message of the error, if it is known. */
  readonly message?: string | undefined;
  /** Why the download could not use other hosts, if that is known: an error code, or a word such as `no-hash`. */
  readonly trouble?: string | undefined;
  /** The sum is the duration. Causes without any time are left out. */
  readonly waits: Readonly<Partial<TimeByCause>>;
  /** Periods of the download with their main cause. Neighbours with the same cause are merged. */
  readonly parts: readonly Part[];
  /** The peers that took most of the time. */
  readonly peers: readonly PeerUse[];
  /** Number of streams that ran during the download. */
  readonly streams: number;
  /** Number of other downloads that ended during this one. Their waits cannot be separated from its own. */
  readonly beside: number;
  /** See `DownloadEnd`. */
  readonly isCloned?: boolean | undefined;
  readonly slowUnshelve?: SlowUnshelve | undefined;
}

export interface SlowUnshelve extends UnshelveCause {
  /**
   * When `status` warns of the cause. `if-repeated`: a user could provoke it, so it must hit two projects.
   * Undefined: the cause passes, or another check reports it.
   */
  readonly warns?: 'at-once' | 'if-repeated' | undefined;
  /** The domain of a private snapshot, which stands for its project. */
  readonly dedupScope?: string | undefined;
  /** The settings that the host had. It is only compared. */
  readonly setup?: string | undefined;
}

export interface PeerUse {
  readonly peer: string;
  readonly bytes: number;
  /** Sum of the durations of all streams from the peer. */
  readonly ms: number;
  /** Whether the peer has sent wrong data. */
  readonly isCorrupt: boolean;
}

/** Number of ended downloads that a host remembers. */
export const MAX_RECORDS = 256;

export const sourcesSchema: Schema<BytesBySource> = v.looseObject(
  v.entriesFromList(['local', 'peer', 'seeder', 'origin'], v.number()),
);

/** Whether a caller needs the image now, so that it would have left the store without Quarry, too. */
export function isDelivery({ via }: { readonly via: string }): boolean {
  return via !== 'prefetch' && via !== 'seed';
}

/** Whether an operator should learn of this end. Quarry cancels its own work routinely, but a client does not. */
export function isFailure(record: Pick<DownloadRecord, 'via' | 'result'>): boolean {
  if (record.result === 'cancelled') return record.via === 'gateway' || record.via === 'file';
  return !isSuccess(record);
}

/** Unix milliseconds. */
export function endOf({ beganAtMs, durationMs }: Pick<DownloadRecord, 'beganAtMs' | 'durationMs'>): number {
  return beganAtMs + durationMs;
}

/** Selects `most` downloads, latest first: a third are the last failures, a third the slowest, the rest the latest. */
export function notableDownloads<T extends DownloadSummary>(downloads: readonly T[], most: number): readonly T[] {
  const newest = downloads.toSorted((a, b) => endOf(b) - endOf(a));
  if (newest.length <= most) return newest;
  const third = Math.floor(most / 3);
  const picked = new Set([
    ...newest.filter(({ isOk }) => !isOk).slice(0, third),
    ...newest.toSorted((a, b) => b.durationMs - a.durationMs).slice(0, third),
  ]);
  for (const download of newest) {
    if (picked.size >= most) break;
    picked.add(download);
  }
  return newest.filter((download) => picked.has(download));
}
