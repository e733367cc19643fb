/** Per-day totals, for the last seven days, of the bytes that this host downloaded and read from the Glance store. */
import { isSuccess, sumSources, type BytesBySource } from '@quarry/content';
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
  /**
   * Bytes that the Glance store sent because of this host, after compression. `plainSentBytes` is the uncompressed
   * size.
   */
  readonly sentBytes: number;
  readonly plainSentBytes: number;
}

export const WEEK_DAYS = 7;

export const daySchema: Schema<DayTotals> = v.looseObject({
  ...v.entriesFromList(['day', 'images', 'failed', 'sentBytes', 'plainSentBytes'], v.number()),
  bytesBySource: sourcesSchema,
});

/** Returns the date in this host's time zone, as days since 1970. */
export function dayOf(wallMs: number): number {
  return Math.floor((wallMs - new Date(wallMs).getTimezoneOffset() * 60_000) / 86_400_000);
}

export function sumDays(days: readonly Partial<DayTotals>[]): Omit<DayTotals, 'day'> {
  const sum = (name: Exclude<keyof DayTotals, 'bytesBySource'>): number =>
    days.reduce((total, day) => total + (day[name] ?? 0), 0);
  return {
    images: sum('images'),
    failed: sum('failed'),
    bytesBySource: sumSources(days.flatMap((day) => day.bytesBySource ?? [])),
    sentBytes: sum('sentBytes'),
    plainSentBytes: sum('plainSentBytes'),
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
}

export interface DailyTotals {
  /** Returns the totals per day. A day's object is replaced whenever it changes. */
  readonly days: () => readonly DayTotals[];
  /** Adds to today's totals. */
  readonly addSent: (bytes: Pick<DayTotals, 'sentBytes' | 'plainSentBytes'>) => void;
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
    const delivered = { images: Number(isSuccess(entry)), bytesBySource: entry.bytesBySource };
    untilMs = endOf(entry);
    add({ failed: Number(isFailure(entry)), ...(isDelivery(entry) && delivered) }, dayOf(untilMs));
  };
  const uncounted = history().filter((entry) => endOf(entry) > untilMs);
  for (const entry of uncounted) addDownload(entry);
  return {
    days: () => days,
    addSent: (bytes) => add(bytes, dayOf(clock.wallMs())),
    addDownload,
    today() {
      const sinceMs = midnightMs();
      const { images, failed, bytesBySource } = sumDays(days.filter(({ day }) => day === dayOf(sinceMs)));
      const reasons = history()
        .filter((entry) => endOf(entry) >= sinceMs)
        .map(whyNotShared);
      return { sinceMs, images, failed, bytesBySource, whyNotShared: reasons.findLast(Boolean) };
    },
    saved: () => ({ days, untilMs }),
  };
}

/**
 * Parses the JSON form of `DailyTotals.saved`.
 * @throws if the text is not in that format
 */
export const parseSavedTotals: (text: string) => SavedTotals = fromJson(
  v.object({ days: v.array(daySchema), untilMs: v.number() }),
);
