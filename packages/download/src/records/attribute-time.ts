/** Splits the duration of a download among causes, by what its streams did at each moment. Pure. */
import type { StreamEvent } from '@quarry/tracker';
import type { Pressure } from './pressure.ts';

export const causes = [
  'connecting',
  'seeder',
  'budget',
  'origin',
  'link',
  'peer',
  'disk',
  'bad',
  'nobody',
  'reader',
  'cpu',
  'assembling',
] as const;

export type Cause = (typeof causes)[number];

export type TimeByCause = Readonly<Record<Cause, number>>;

export interface AttributionFacts {
  readonly beganMs: number;
  readonly endedMs: number;
  /** Total time in which the client did not read. */
  readonly readerMs: number;
  /** Speed of the link of this host, if it is known. */
  readonly linkBytesPerSecond: number | undefined;
  /** Whether the download has read from the origin without streams. The time without a stream is then the origin's. */
  readonly isDirect: boolean;
  /** Periods in which this host was under pressure. They do not overlap. */
  readonly pressure: readonly Pressure[];
}

/** A period of a download with its main cause. Times are milliseconds since the download began. */
export interface Part {
  readonly fromMs: number;
  readonly toMs: number;
  readonly cause: Cause;
  readonly bytes: number;
}

/** From this part of its rate on a link counts as full: headers and encryption need the rest. */
const FULL_LINK = 0.8;
/** If the limit of this host took this part of a stream's time, it also explains the time in which data arrived. */
const LIMITED_PART = 0.2;
const SLICES = 40;

/** The sum of `waits` is the duration. Neighbouring parts have different causes. */
export function attributeTime(
  streams: readonly StreamEvent[],
  facts: AttributionFacts,
): { readonly waits: TimeByCause; readonly parts: readonly Part[] } {
  const { beganMs, endedMs } = facts;
  const waits = nothing();
  const parts: Part[] = [];
  const widthMs = (endedMs - beganMs) / SLICES;
  const firstMs = streams.reduce((least, { beganAtMs }) => Math.min(least, beganAtMs), Infinity);
  const lastMs = streams.reduce((most, { endedAtMs }) => Math.max(most, endedAtMs), -Infinity);
  const gapCause = (atMs: number): Cause => {
    if (facts.isDirect && (streams.length === 0 || atMs >= firstMs)) return 'origin';
    if (atMs >= lastMs) return 'assembling';
    return atMs < firstMs ? 'connecting' : 'nobody';
  };
  for (let slice = 0; slice < SLICES && widthMs > 0; slice += 1) {
    const fromMs = beganMs + slice * widthMs;
    const toMs = beganMs + (slice + 1) * widthMs;
    const { linkBytesPerSecond: link, pressure } = facts;
    const { spent, bytes } = attributeSlice(streams, { fromMs, toMs, gapCause, link, pressure });
    for (const cause of causes) waits[cause] += spent[cause];
    const cause = causes.reduce((most, one) => (spent[one] > spent[most] ? one : most));
    const before = parts.at(-1)?.cause === cause ? parts.pop() : undefined;
    parts.push({
      fromMs: before?.fromMs ?? Math.round(fromMs - beganMs),
      toMs: Math.round(toMs - beganMs),
      cause,
      bytes: (before?.bytes ?? 0) + Math.round(bytes),
    });
  }
  // Little is read ahead while the client does not read, so the client caused the time without streams.
  let readerMs = Math.max(0, facts.readerMs);
  for (const cause of ['assembling', 'nobody', 'connecting', ...(facts.isDirect ? ['origin' as const] : [])] as const) {
    const ms = Math.min(readerMs, waits[cause]);
    waits[cause] -= ms;
    waits.reader += ms;
    readerMs -= ms;
  }
  return { waits, parts };
}

interface Slice extends Pick<AttributionFacts, 'pressure'> {
  readonly fromMs: number;
  readonly toMs: number;
  readonly gapCause: (atMs: number) => Cause;
  readonly link: number | undefined;
}

function attributeSlice(
  streams: readonly StreamEvent[],
  slice: Slice,
): { readonly spent: TimeByCause; readonly bytes: number } {
  const { fromMs, toMs, gapCause, link } = slice;
  const running = streams
    .map((stream) => ({ stream, from: Math.max(fromMs, stream.beganAtMs), to: Math.min(toMs, stream.endedAtMs) }))
    .filter(({ from, to }) => to > from)
    .sort((a, b) => a.from - b.from);
  const spent = nothing();
  const weights = nothing();
  let coveredMs = fromMs;
  let busyMs = 0;
  let bytes = 0;
  for (const { stream, from, to } of running) {
    if (from > coveredMs) spent[gapCause(coveredMs)] += from - coveredMs;
    busyMs += Math.max(0, to - Math.max(from, coveredMs));
    coveredMs = Math.max(coveredMs, to);
    bytes += (stream.wireBytes * (to - from)) / (stream.endedAtMs - stream.beganAtMs);
    for (const [cause, share] of sharesOf(stream)) weights[cause] += share * (to - from);
  }
  spent[gapCause(coveredMs)] += toMs - coveredMs;
  const isLinkFull = link !== undefined && (1000 * bytes) / (toMs - fromMs) >= FULL_LINK * link;
  // One thread hashes and writes for all streams, so these times add up. The streams share the rest of the time.
  const workMs = weights.cpu + weights.disk;
  const waitMs = causes.reduce((sum, cause) => sum + (isWork(cause) ? 0 : weights[cause]), 0);
  for (const cause of causes.filter((one) => weights[one] > 0)) {
    const isArriving = cause === 'peer' || cause === 'seeder' || cause === 'origin' || cause === 'cpu';
    const scale = isWork(cause) ? Math.min(1, busyMs / workMs) : Math.max(0, busyMs - workMs) / waitMs;
    spent[isLinkFull && isArriving ? 'link' : cause] += scale * weights[cause];
  }
  const move = (from: Cause, to: Cause, part: number): void => {
    const ms = spent[from] * part;
    spent[from] -= ms;
    spent[to] += ms;
  };
  move('origin', 'budget', meanOf(slice, 'budget'));
  // A daemon without CPU time reads its sockets late, so others look slow. A full link or a limit stays the cause.
  const streamCpu = meanOf(slice, 'streamCpu');
  for (const cause of ['peer', 'seeder', 'origin', 'disk'] as const) move(cause, 'cpu', streamCpu);
  for (const cause of ['connecting', 'nobody', 'assembling'] as const) move(cause, 'cpu', meanOf(slice, 'anyCpu'));
  return { spent, bytes };
}

function meanOf({ fromMs, toMs, pressure }: Slice, kind: 'budget' | 'streamCpu' | 'anyCpu'): number {
  const overlapMs = (period: Pressure): number =>
    Math.max(0, Math.min(toMs, period.toMs) - Math.max(fromMs, period.fromMs));
  return Math.min(1, pressure.reduce((sum, period) => sum + period[kind] * overlapMs(period), 0) / (toMs - fromMs));
}

const isWork = (cause: Cause): boolean => cause === 'cpu' || cause === 'disk';

/** What one stream spent its time on. The shares add up to 1. */
function sharesOf(stream: StreamEvent): readonly (readonly [Cause, number])[] {
  const { outcome, source, limitMs, verifyMs, writeMs } = stream;
  if (outcome === 'corrupt') return [['bad', 1]];
  const ms = Math.max(stream.endedAtMs - stream.beganAtMs, limitMs + verifyMs + writeMs);
  const sender = source === 'peer' || source === 'seeder' ? source : 'origin';
  const limit = sender === 'origin' ? 'budget' : 'link';
  return [
    [limit, limitMs / ms],
    ['cpu', verifyMs / ms],
    ['disk', writeMs / ms],
    [limitMs > LIMITED_PART * ms ? limit : sender, Math.max(0, 1 - (limitMs + verifyMs + writeMs) / ms)],
  ];
}

function nothing(): Record<Cause, number> {
  return Object.fromEntries(causes.map((cause) => [cause, 0])) as Record<Cause, number>;
}
