/** A time of day in which the store may be read, by the clock of this host. */
export interface HourSpan {
  /** Minutes since midnight, 0 to 1439. */
  readonly from: number;
  /** Exclusive. If it is not after `from`, the span ends on the next day. */
  readonly to: number;
}

const SPAN = /^([01]\d|2[0-3]):([0-5]\d)-([01]\d|2[0-3]|24):([0-5]\d)$/;
const DAY_MINUTES = 24 * 60;

/** Parses `22:00-06:00`. Returns undefined for other text. */
export function parseHourSpan(text: string): HourSpan | undefined {
  const [, fromHour, fromMinute, toHour, toMinute] = SPAN.exec(text.trim()) ?? [];
  if (fromHour === undefined || (toHour === '24' && toMinute !== '00')) return undefined;
  return {
    from: Number(fromHour) * 60 + Number(fromMinute),
    to: (Number(toHour) * 60 + Number(toMinute)) % DAY_MINUTES,
  };
}

/** Without spans, reading is always allowed. A span that ends at its start is a whole day. */
export function mayReadAt(spans: readonly HourSpan[], minuteOfDay: number): boolean {
  if (spans.length === 0) return true;
  return spans.some(({ from, to }) =>
    from < to ? minuteOfDay >= from && minuteOfDay < to : minuteOfDay >= from || minuteOfDay < to,
  );
}

/** Minutes until `mayReadAt` may change, 1 to 1440. Infinity if it never changes. */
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
