/** A daily time window, in this host's local time, during which the seeder is allowed to read the Glance store. */
export interface HourSpan {
  /** Minutes since midnight, 0 to 1439. */
  readonly from: number;
  /** Exclusive. If `to` is not later than `from`, the window ends on the next day. */
  readonly to: number;
}

const SPAN = /^([01]\d|2[0-3]):([0-5]\d)-([01]\d|2[0-3]|24):([0-5]\d)$/;
const DAY_MINUTES = 24 * 60;

/** Parses a time window such as `22:00-06:00`. Returns undefined if the text is invalid. */
export function parseHourSpan(text: string): HourSpan | undefined {
  const [, fromHour, fromMinute, toHour, toMinute] = SPAN.exec(text.trim()) ?? [];
  if (fromHour === undefined || (toHour === '24' && toMinute !== '00')) return undefined;
  return {
    from: Number(fromHour) * 60 + Number(fromMinute),
    to: (Number(toHour) * 60 + Number(toMinute)) % DAY_MINUTES,
  };
}

/**
 * Whether the seeder may read at this time of day. Reading is always allowed if there are no windows. A window that
 * starts and ends at the same time covers the entire day.
 */
export function mayReadAt(spans: readonly HourSpan[], minuteOfDay: number): boolean {
  if (spans.length === 0) return true;
  return spans.some(({ from, to }) =>
    from < to ? minuteOfDay >= from && minuteOfDay < to : minuteOfDay >= from || minuteOfDay < to,
  );
}

/** Returns the minutes (1 to 1440) until the result of `mayReadAt` can next change, or Infinity if it never changes. */
export function minutesToNextEdge(spans: readonly HourSpan[], minuteOfDay: number): number {
  let least = Infinity;
  for (const { from, to } of spans) {
    for (const edge of [from, to]) {
      const ahead = (edge - minuteOfDay + DAY_MINUTES) % DAY_MINUTES;
      least = Math.min(least, ahead === 0 ? DAY_MINUTES : ahead);
    }
  }
  return least;
}
