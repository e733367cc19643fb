/** The bytes that this host has downloaded and taken from the image store on each of the last seven days. */
import type { BytesBySource, FetchSummary } from '@quarry/console';
import { readSaved } from '@quarry/runtime';
import type { Clock, Lifecycle, Logger } from '@quarry/runtime';
import { fromJson } from '@quarry/runtime/schema';
import type { Schema } from '@quarry/runtime/schema';
import * as v from 'valibot';
import { sumSources } from '../common/call-types.ts';
import type { DownloadTotals } from '../common/call-types.ts';
import { createSaver } from '../common/state-file.ts';

export interface DayTotals {
  /** See `dayOf`. */
  readonly day: number;
  /** Deliveries that succeeded, and all downloads that failed. */
  readonly images: number;
  readonly failed: number;
  /** Of deliveries. */
  readonly bytesBySource: BytesBySource;
  /** See `Savings`. */
  readonly sentBytes: number;
  readonly plainSentBytes: number;
}

export const WEEK_DAYS = 7;
/** A crash loses the bytes from the store of this time. */
const SAVE_MS = 10_000;

export const sourcesSchema: Schema<BytesBySource> = v.looseObject(
  v.entriesFromList(['local', 'peer', 'seeder', 'origin'], v.number()),
);

export const daySchema: Schema<DayTotals> = v.looseObject({
  ...v.entriesFromList(['day', 'images', 'failed', 'sentBytes', 'plainSentBytes'], v.number()),
  bytesBySource: sourcesSchema,
});

/** The date in the time zone of this host, as days since 1970. */
export function dayOf(wallMs: number): number {
  return Math.floor((wallMs - new Date(wallMs).getTimezoneOffset() * 60_000) / 86_400_000);
}

/** Whether a caller needs the image now, so that it would have left the store without Quarry, too. */
export function isDelivery({ via }: { readonly via: string }): boolean {
  return via !== 'prefetch' && via !== 'rehearsal';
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

export interface DailyTotals {
  /** A day is a new object after each change. */
  readonly days: () => readonly DayTotals[];
  /** Adds to today. */
  readonly add: (more: Partial<DayTotals>) => void;
  addFetch(fetch: FetchSummary): void;
  today(): DownloadTotals;
}

/** `ended`: the downloads that this host remembers, latest first. Those that a crash kept out of the file are added. */
export async function openDailyTotals(
  deps: { readonly clock: Clock; readonly logger: Logger },
  { path, ended }: { readonly path: string; readonly ended: () => readonly FetchSummary[] },
  lifecycle: Lifecycle,
): Promise<DailyTotals> {
  const { clock, logger } = deps;
  const midnightMs = (): number => new Date(clock.wallMs()).setHours(0, 0, 0, 0);
  const saved = await readSaved(path, parse, (details) => logger.warn('the daily totals are lost', details));
  let { days, untilMs } = saved ?? { days: [], untilMs: midnightMs() };
  const content = (): Saved => ({ days, untilMs });
  const save = createSaver(deps, lifecycle, { path, what: 'the daily totals', content, withinMs: SAVE_MS });
  const add = (more: Partial<DayTotals>, day = dayOf(clock.wallMs())): void => {
    const others = days.filter((one) => one.day !== day && Math.abs(one.day - day) < WEEK_DAYS);
    days = [...others, { day, ...sumDays([...days.filter((one) => one.day === day), more]) }].slice(-WEEK_DAYS);
    save();
  };
  const addFetch = (fetch: FetchSummary): void => {
    const { isOk, bytesBySource } = fetch;
    untilMs = endOf(fetch);
    add({ failed: Number(!isOk), ...(isDelivery(fetch) && { images: Number(isOk), bytesBySource }) }, dayOf(untilMs));
  };
  for (const fetch of ended()
    .filter((one) => endOf(one) > untilMs)
    .toReversed())
    addFetch(fetch);
  return {
    days: () => days,
    add: (more) => add(more),
    addFetch,
    today() {
      const sinceMs = midnightMs();
      const { images, failed, bytesBySource } = sumDays(days.filter(({ day }) => day === dayOf(sinceMs)));
      const whyNotShared = ended().find((fetch) => fetch.whyNotShared && endOf(fetch) >= sinceMs)?.whyNotShared;
      return { sinceMs, images, failed, bytesBySource, whyNotShared };
    },
  };
}

export function endOf({ beganAtMs, durationMs }: FetchSummary): number {
  return beganAtMs + durationMs;
}

interface Saved {
  readonly days: readonly DayTotals[];
  /** The end of the last download that is counted. */
  readonly untilMs: number;
}

const parse = fromJson<Saved>(v.object({ days: v.array(daySchema), untilMs: v.number() }));
