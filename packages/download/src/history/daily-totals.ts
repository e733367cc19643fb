/** Per-day totals, for the last seven days, of the bytes that this host downloaded and read from the Glance store. */
import { isSuccess, NO_BYTES, sumSources, totalOf, type BytesBySource } from '@quarry/content';
import type { Clock } from '@quarry/runtime';
import { fromJson } from '@quarry/runtime/schema';
import type { Schema } from '@quarry/runtime/schema';
import * as v from 'valibot';
import { endOf, isDelivery, isFailure, sourcesSchema, type HistoryEntry } from './history-entry.ts';
import { whyNotShared } from './explain-download.ts';

export interface DayTotals {
  /** The date in this host's time zone, as days since 1970. */
  readonly day: number;
  /** Number of successful deliveries (see `isDelivery`). `failed` counts failed downloads of any kind. */
  readonly images: number;
  readonly failed: number;
  /** Bytes per source, counting only deliveries. */
  readonly bytesBySource: BytesBySource;
  /** Bytes that this host read from the Glance store. */
  readonly sentBytes: number;
  /** See `Savings.requestedBytes`. Stored days can lack it, and the bytes delivered on such a day count instead. */
  readonly requestedBytes?: number | undefined;
}

export const WEEK_DAYS = 7;

export const daySchema: Schema<DayTotals> = v.looseObject({
  ...v.entriesFromList(['day', 'images', 'failed', 'sentBytes'], v.number()),
  bytesBySource: sourcesSchema,
  requestedBytes: v.optional(v.number()),
});

/** Returns the days as they are stored. After a rollback, build a02695764 discards a file without `plainSentBytes`. */
export function toStoredDays(days: readonly DayTotals[]): DayTotals[] {
  return days.map((day) => ({ ...day, plainSentBytes: day.sentBytes }));
}

/** Returns the date in this host's time zone, as days since 1970. */
export function dayOf(wallMs: number): number {
  return Math.floor((wallMs - new Date(wallMs).getTimezoneOffset() * 60_000) / 86_400_000);
}

export function sumDays(days: readonly Partial<DayTotals>[]): Omit<DayTotals, 'day'> & { requestedBytes: number } {
  const sum = (name: Exclude<keyof DayTotals, 'bytesBySource'>): number =>
    days.reduce((total, day) => total + (day[name] ?? 0), 0);
  return {
    images: sum('images'),
    failed: sum('failed'),
    bytesBySource: sumSources(days.flatMap((day) => day.bytesBySource ?? [])),
    sentBytes: sum('sentBytes'),
    requestedBytes: days.reduce(
      (total, day) => total + (day.requestedBytes ?? totalOf(day.bytesBySource ?? NO_BYTES)),
      0,
    ),
  };
}

/** Totals of the downloads that finished since `sinceMs` (Unix milliseconds). */
export interface TotalsOfToday extends Pick<DayTotals, 'images' | 'failed' | 'bytesBySource'> {
  readonly sinceMs: number;
  /** The `DownloadSummary.whyNotShared` of the most recent download that has one. */
  readonly whyNotShared?: string | undefined;
}

interface SavedTotals {
  readonly days: readonly DayTotals[];
  /** End time of the last download included in the totals. */
  readonly untilMs: number;
  /** The peer ID under which the totals were reported. The first format of the file lacks it. */
  readonly peer?: string | undefined;
}

export interface DailyTotals {
  /** Returns the totals per day. A day's object is replaced whenever it changes. */
  readonly days: () => readonly DayTotals[];
  /** Adds to today's totals. */
  readonly addSent: (bytes: number) => void;
  /** Adds the size of an image that Nova did not have to download, because Quarry wrote the files instead. */
  readonly addRequested: (bytes: number) => void;
  readonly addDownload: (entry: HistoryEntry) => void;
  readonly today: () => TotalsOfToday;
  readonly saved: () => SavedTotals;
}

interface DailyTotalsDeps {
  readonly clock: Clock;
  /** Returns this host's recent downloads, oldest first. */
  readonly history: () => readonly HistoryEntry[];
  readonly onChange: () => void;
}

/** Restores the totals from `saved`, and adds any history entries that are missing from it because of a crash. */
export function createDailyTotals({ clock, history, onChange }: DailyTotalsDeps, saved?: SavedTotals): DailyTotals {
  const midnightMs = (): number => new Date(clock.wallMs()).setHours(0, 0, 0, 0);
  let days = saved?.days ?? [];
  let untilMs = saved?.untilMs ?? midnightMs();
  const add = (more: Partial<DayTotals>, day: number): void => {
    const others = days.filter((one) => one.day !== day && Math.abs(one.day - day) < WEEK_DAYS);
    days = [...others, { day, ...sumDays([...days.filter((one) => one.day === day), more]) }].slice(-WEEK_DAYS);
    onChange();
  };
  const addDownload = (entry: HistoryEntry): void => {
    const { via, bytesBySource } = entry;
    // The other deliveries are parts of raw images, whose sizes say nothing about Glance's files. See `addRequested`.
    const requestedBytes = via === 'gateway' || via === 'file' ? totalOf(bytesBySource) : 0;
    const delivered = { images: Number(isSuccess(entry)), bytesBySource, requestedBytes };
    untilMs = endOf(entry);
    add({ failed: Number(isFailure(entry)), ...(isDelivery(entry) && delivered) }, dayOf(untilMs));
  };
  const uncounted = history().filter((entry) => endOf(entry) > untilMs);
  for (const entry of uncounted) addDownload(entry);
  return {
    days: () => days,
    addSent: (sentBytes) => add({ sentBytes }, dayOf(clock.wallMs())),
    addRequested: (requestedBytes) => add({ requestedBytes }, dayOf(clock.wallMs())),
    addDownload,
    today() {
      const sinceMs = midnightMs();
      const { images, failed, bytesBySource } = sumDays(days.filter(({ day }) => day === dayOf(sinceMs)));
      const reasons = history()
        .filter((entry) => endOf(entry) >= sinceMs)
        .map(whyNotShared);
      return { sinceMs, images, failed, bytesBySource, whyNotShared: reasons.findLast(Boolean) };
    },
    saved: () => ({ days: toStoredDays(days), untilMs }),
  };
}

/**
 * Parses the JSON form of `DailyTotals.saved`.
 * @throws if the text is not in that format
 */
export const parseSavedTotals: (text: string) => SavedTotals = fromJson(
  v.object({ days: v.array(daySchema), untilMs: v.number(), peer: v.optional(v.string()) }),
);
