import { isSuccess } from '@quarry/content';
import type { BytesBySource, DownloadResult } from '@quarry/content';
import type { Schema } from '@quarry/runtime/schema';
import type { DownloadSummary, ListedDownload, UnshelveCause } from '@quarry/summaries';
import * as v from 'valibot';
import type { Part, TimeByCause } from './attribute-time.ts';
import type { DownloadVia } from './download-port.ts';
import type { LimitUse } from './limit-log.ts';

/** The entry of a finished download, about 2 KB as JSON. */
export interface HistoryEntry
  extends Pick<DownloadSummary, 'fetch' | 'image' | 'beganAtMs' | 'durationMs' | 'error' | 'bytesBySource'> {
  readonly via: DownloadVia;
  readonly result: DownloadResult;
  /** The error message, if known. For `shelve`, a clause that says whether the snapshot was deduplicated. */
  readonly message?: string | undefined;
  /** Why the download could not use other hosts, if known: an error code or a keyword such as `no-hash`. */
  readonly swarmProblem?: string | undefined;
  /** Time per cause, which sums to the duration. Causes that took no time are omitted. */
  readonly waits: Readonly<Partial<TimeByCause>>;
  /** The limits behind `waits.budget`, longest first. If there are none, it is the Glance read limit. */
  readonly limits?: readonly LimitUse[] | undefined;
  /** Bytes that arrived in addition to `bytesBySource`, but were not needed. */
  readonly unusedBytes?: BytesBySource | undefined;
  /** The download's timeline, with the main cause of each period. Adjacent periods with the same cause are merged. */
  readonly parts: readonly Part[];
  /** The peers that accounted for the most time. */
  readonly peers: readonly PeerUse[];
  /** Number of streams that ran during the download. */
  readonly streams: number;
  /**
   * Number of other downloads that finished during this one. Their wait times cannot be separated from this download's.
   */
  readonly overlappingDownloads: number;
  /** See `DownloadEnd`. */
  readonly isCloned?: boolean | undefined;
  readonly slowUnshelve?: SlowUnshelve | undefined;
  /** Set if the download was part of an unshelve, or failed before that could be ruled out. */
  readonly unshelve?: UnshelveIds | undefined;
}

/** `name` is the snapshot's name. */
export type UnshelveIds = Pick<ListedDownload, 'instance' | 'project' | 'requestId'> & {
  readonly name?: string | undefined;
};

export interface SlowUnshelve extends UnshelveCause {
  /**
   * Determines when `status` warns about the cause. `if-repeated` is for causes that a user could trigger, and warns
   * only once two projects are affected. Undefined if the cause is transient or another check reports it.
   */
  readonly warns?: 'at-once' | 'if-repeated' | undefined;
  /** The dedup scope of a private snapshot, which identifies its project. */
  readonly dedupScope?: string | undefined;
  /** The host's settings at the time, as an opaque value that is only used for comparison. */
  readonly setup?: string | undefined;
}

export interface PeerUse {
  readonly peer: string;
  readonly bytes: number;
  /** Total duration of all streams from the peer. */
  readonly ms: number;
  /** Whether the peer sent corrupt data. */
  readonly isCorrupt: boolean;
}

/** Number of finished downloads that a host retains. */
export const MAX_ENTRIES = 256;

export const sourcesSchema: Schema<BytesBySource> = v.looseObject(
  v.entriesFromList(['local', 'peer', 'seeder', 'origin'], v.number()),
);

/**
 * Whether the download is a delivery, meaning that a caller needs the image now. Without Quarry, that caller would read
 * it from the Glance store.
 */
export function isDelivery({ via }: { readonly via: string }): boolean {
  return via !== 'prefetch' && via !== 'seed' && via !== 'shelve';
}

/**
 * Whether to report the result to operators as a failure. Cancellation counts only for client downloads, because Quarry
 * routinely cancels its own work.
 */
export function isFailure(entry: Pick<HistoryEntry, 'via' | 'result'>): boolean {
  if (entry.result === 'cancelled') return entry.via === 'gateway' || entry.via === 'file';
  return !isSuccess(entry);
}

/** Returns the download's end time in Unix milliseconds. */
export function endOf({ beganAtMs, durationMs }: Pick<HistoryEntry, 'beganAtMs' | 'durationMs'>): number {
  return beganAtMs + durationMs;
}

/**
 * Selects up to `most` downloads, newest first. A third are the most recent failures, a third are the slowest
 * downloads, and the rest are the most recent ones.
 */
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
