/**
 * Pure functions that break down a download's duration by cause, based on what its streams were doing at each moment.
 */
import type { StreamEvent } from '@quarry/tracker';
import type { Pressure } from './pressure.ts';
import type { Period } from './seeder-waits.ts';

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

export interface AttributionInputs {
  readonly beganMs: number;
  readonly endedMs: number;
  /** Total time during which the client was not reading. */
  readonly readerMs: number;
  /** This host's link speed, if known. */
  readonly linkBytesPerSecond: number | undefined;
  /**
   * Whether the download read from the origin outside of any stream. If so, time without a stream is attributed to the
   * origin.
   */
  readonly isDirect: boolean;
  /** Non-overlapping periods in which this host was short of CPU time or waiting on the origin rate limit. */
  readonly pressure: readonly Pressure[];
  /**
   * The periods in which the download waited for a seeder to sign the image. Any streams in them belong to other
   * downloads. Default: none.
   */
  readonly seederWaits?: readonly Period[];
}

/** A period of a download and its main cause. Times are in milliseconds since the start of the download. */
export interface Part {
  readonly fromMs: number;
  readonly toMs: number;
  readonly cause: Cause;
  readonly bytes: number;
}

/** Utilization at which a link counts as saturated. Headers and encryption take up the rest of its capacity. */
const FULL_LINK = 0.8;
/**
 * If a stream spent more than this fraction of its time waiting on this host's rate limit, its transfer time is
 * attributed to the limit too.
 */
const LIMITED_FRACTION = 0.2;
const SLICES = 40;

/**
 * Returns the time per cause (`waits`), which sums to the duration, and a timeline (`parts`) in which adjacent periods
 * have different causes.
 */
export function attributeTime(
  streams: readonly StreamEvent[],
  facts: AttributionInputs,
): { readonly waits: TimeByCause; readonly parts: readonly Part[] } {
  const { beganMs, seederWaits = [] } = facts;
  const waits = nothing();
  const parts: Part[] = [];
  const firstMs = streams.reduce((least, { beganAtMs }) => Math.min(least, beganAtMs), Infinity);
  const lastMs = streams.reduce((most, { endedAtMs }) => Math.max(most, endedAtMs), -Infinity);
  const gapCause = (atMs: number): Cause => {
    if (facts.isDirect && (streams.length === 0 || atMs >= firstMs)) return 'origin';
    if (atMs >= lastMs) return 'assembling';
    return atMs < firstMs ? 'connecting' : 'nobody';
  };
  for (const { fromMs, toMs } of slicesOf(facts)) {
    const { linkBytesPerSecond: link, pressure } = facts;
    const { spent, bytes } = seederWaits.some((wait) => wait.fromMs <= fromMs && toMs <= wait.toMs)
      ? { spent: { ...nothing(), seeder: toMs - fromMs }, bytes: 0 }
      : attributeSlice(streams, { fromMs, toMs, gapCause, link, pressure });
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
  // There is little readahead while the client is not reading, so attribute the time without streams to the client.
  let readerMs = Math.max(0, facts.readerMs);
  for (const cause of ['assembling', 'nobody', 'connecting', ...(facts.isDirect ? ['origin' as const] : [])] as const) {
    const ms = Math.min(readerMs, waits[cause]);
    waits[cause] -= ms;
    waits.reader += ms;
    readerMs -= ms;
  }
  return { waits, parts };
}

/** Divides the download into equal slices, and splits those in which a wait for a seeder starts or ends. */
function slicesOf({ beganMs, endedMs, seederWaits = [] }: AttributionInputs): readonly Period[] {
  const equal = Array.from({ length: SLICES }, (_, slice) => beganMs + (slice * (endedMs - beganMs)) / SLICES);
  const splits = seederWaits.flatMap(({ fromMs, toMs }) => [fromMs, toMs]).filter((atMs) => atMs > beganMs);
  const edges = [...equal, ...splits, endedMs].sort((a, b) => a - b);
  return edges.map((fromMs, at) => ({ fromMs, toMs: edges[at + 1] ?? fromMs })).filter((one) => one.toMs > one.fromMs);
}

interface Slice extends Pick<AttributionInputs, 'pressure'> {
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
  // A single thread hashes and writes for all streams, so CPU and disk times add up. The remaining time is split among
  // the streams.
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
  // A CPU-starved daemon is slow to read its sockets, which makes senders look slow, so attribute that time to the CPU.
  // Time attributed to a saturated link or a rate limit is not moved.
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

/** Returns the fraction of a stream's time spent on each cause. The fractions sum to 1. */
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
    [limitMs > LIMITED_FRACTION * ms ? limit : sender, Math.max(0, 1 - (limitMs + verifyMs + writeMs) / ms)],
  ];
}

function nothing(): Record<Cause, number> {
  return Object.fromEntries(causes.map((cause) => [cause, 0])) as Record<Cause, number>;
}
