/**
 * Pure functions that break down a download's duration by cause, based on what its streams were doing at each moment.
 */
import type { StreamEvent } from '@quarry/tracker';
import { OWN_DOWNLOADS, OWN_READS, type Limit, type LimitUse } from './limit-log.ts';
import type { Pressure } from './pressure.ts';
import type { Period } from './seeder-waits.ts';

export const causes = [
  'connecting',
  'seeder',
  // A configured limit or a pause. `HistoryEntry.limits` says which.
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
  /** See `LimitLog.at`. Default: no limit is known. */
  readonly limitAt?: (source: string | undefined, atMs: number) => Limit | undefined;
}

export interface Attribution {
  /** The time per cause, which sums to the duration. */
  readonly waits: TimeByCause;
  /** The timeline, in which adjacent periods have different causes. */
  readonly parts: readonly Part[];
  /** The limits behind `waits.budget`, longest first. */
  readonly limits: readonly LimitUse[];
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
/** The time that it can take to locate an image when nothing is queued. */
const CONNECTING_MS = 1000;

export function attributeTime(streams: readonly StreamEvent[], facts: AttributionInputs): Attribution {
  const { beganMs, seederWaits = [], limitAt = () => undefined } = facts;
  const waits = nothing();
  const parts: Part[] = [];
  const firstMs = streams.reduce((least, { beganAtMs }) => Math.min(least, beganAtMs), Infinity);
  const lastMs = streams.reduce((most, { endedAtMs }) => Math.max(most, endedAtMs), -Infinity);
  const gapCause = (atMs: number): Cause => {
    if (facts.isDirect && (streams.length === 0 || atMs >= firstMs)) return 'origin';
    if (atMs >= lastMs) return 'assembling';
    return atMs < firstMs ? 'connecting' : 'nobody';
  };
  const slices = slicesOf(facts).map((period) => {
    const slice = { ...period, gapCause, limitAt, link: facts.linkBytesPerSecond, pressure: facts.pressure };
    const isSeederWait = seederWaits.some((wait) => wait.fromMs <= period.fromMs && period.toMs <= wait.toMs);
    return { ...period, ...(isSeederWait ? attributeSeederWait(slice) : attributeSlice(streams, slice)) };
  });
  // The tracker gives each sender only a few streams at a time, so downloads also queue behind a limited sender.
  const totalOf = (cause: Cause): number => slices.reduce((sum, { spent }) => sum + spent[cause], 0);
  const isLimited = totalOf('budget') > totalOf('peer') + totalOf('seeder') + totalOf('origin') + totalOf('link');
  const [mainLimit] = sumLimits(slices.flatMap(({ limits }) => limits));
  for (const { fromMs, toMs, spent, bytes, limits } of slices) {
    if (isLimited && mainLimit) {
      const queued: Cause[] = fromMs - beganMs < CONNECTING_MS ? ['nobody'] : ['nobody', 'connecting'];
      for (const cause of queued) limits.push({ ...mainLimit, ms: move(spent, cause, 'budget', 1) });
    }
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
  return { waits, parts, limits: sumLimits(slices.flatMap(({ limits }) => limits)) };
}

/** Adds up the times of equal limits, and sorts them longest first. */
export function sumLimits(uses: readonly LimitUse[]): LimitUse[] {
  const groups = Map.groupBy(uses, (use) => JSON.stringify([use.name, use.peer, use.bytesPerSecond, use.reads]));
  return Array.from(groups.values(), (same) => same.reduce((sum, { ms }) => ({ ...sum, ms: sum.ms + ms })))
    .filter(({ ms }) => ms > 0)
    .sort((a, b) => b.ms - a.ms);
}

/** Divides the download into equal slices, and splits those in which a wait for a seeder starts or ends. */
function slicesOf({ beganMs, endedMs, seederWaits = [] }: AttributionInputs): readonly Period[] {
  const equal = Array.from({ length: SLICES }, (_, slice) => beganMs + (slice * (endedMs - beganMs)) / SLICES);
  const splits = seederWaits.flatMap(({ fromMs, toMs }) => [fromMs, toMs]).filter((atMs) => atMs > beganMs);
  const edges = [...equal, ...splits, endedMs].sort((a, b) => a - b);
  return edges.map((fromMs, at) => ({ fromMs, toMs: edges[at + 1] ?? fromMs })).filter((one) => one.toMs > one.fromMs);
}

interface Slice extends Required<Pick<AttributionInputs, 'pressure' | 'limitAt'>> {
  readonly fromMs: number;
  readonly toMs: number;
  readonly gapCause: (atMs: number) => Cause;
  readonly link: number | undefined;
}

interface SliceResult {
  readonly spent: Record<Cause, number>;
  readonly bytes: number;
  readonly limits: LimitUse[];
}

/** A seeder reports the limit that delays its read. On the seeder itself, that limit shows as pressure. */
function attributeSeederWait(slice: Slice): SliceResult {
  const { fromMs, toMs, limitAt } = slice;
  const reported = limitAt(undefined, (fromMs + toMs) / 2);
  const limit = reported ?? limitAt(OWN_READS, toMs);
  const spent = { ...nothing(), seeder: toMs - fromMs };
  const ms = move(spent, 'seeder', 'budget', reported ? 1 : meanOf(slice, 'budget'));
  return { spent, bytes: 0, limits: limit ? [{ ...limit, ms }] : [] };
}

function attributeSlice(streams: readonly StreamEvent[], slice: Slice): SliceResult {
  const { fromMs, toMs, gapCause, link, limitAt } = slice;
  const running = streams
    .map((stream) => ({ stream, from: Math.max(fromMs, stream.beganAtMs), to: Math.min(toMs, stream.endedAtMs) }))
    .filter(({ from, to }) => to > from)
    .sort((a, b) => a.from - b.from);
  const spent = nothing();
  const weights = nothing();
  const limitWeights: LimitUse[] = [];
  let coveredMs = fromMs;
  let busyMs = 0;
  let bytes = 0;
  for (const { stream, from, to } of running) {
    if (from > coveredMs) spent[gapCause(coveredMs)] += from - coveredMs;
    busyMs += Math.max(0, to - Math.max(from, coveredMs));
    coveredMs = Math.max(coveredMs, to);
    bytes += (stream.wireBytes * (to - from)) / (stream.endedAtMs - stream.beganAtMs);
    for (const [cause, share, limit] of sharesOf(stream, (source) => limitAt(source, (from + to) / 2))) {
      weights[cause] += share * (to - from);
      if (limit && share > 0) limitWeights.push({ ...limit, ms: share * (to - from) });
    }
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
  const limits = limitWeights.map((use) => ({ ...use, ms: (use.ms * spent.budget) / weights.budget }));
  const readLimit = limitAt(OWN_READS, (fromMs + toMs) / 2) ?? { name: 'origin' };
  limits.push({ ...readLimit, ms: move(spent, 'origin', 'budget', meanOf(slice, 'budget')) });
  // A CPU-starved daemon is slow to read its sockets, which makes senders look slow, so attribute that time to the CPU.
  // Time attributed to a saturated link or a rate limit is not moved.
  const streamCpu = meanOf(slice, 'streamCpu');
  for (const cause of ['peer', 'seeder', 'origin', 'disk'] as const) move(spent, cause, 'cpu', streamCpu);
  for (const cause of ['connecting', 'nobody', 'assembling'] as const)
    move(spent, cause, 'cpu', meanOf(slice, 'anyCpu'));
  return { spent, bytes, limits };
}

/** Moves a fraction of one cause's time to another, and returns the time moved. */
function move(spent: Record<Cause, number>, from: Cause, to: Cause, fraction: number): number {
  const ms = spent[from] * fraction;
  spent[from] -= ms;
  spent[to] += ms;
  return ms;
}

function meanOf({ fromMs, toMs, pressure }: Slice, kind: 'budget' | 'streamCpu' | 'anyCpu'): number {
  const overlapMs = (period: Pressure): number =>
    Math.max(0, Math.min(toMs, period.toMs) - Math.max(fromMs, period.fromMs));
  return Math.min(1, pressure.reduce((sum, period) => sum + period[kind] * overlapMs(period), 0) / (toMs - fromMs));
}

const isWork = (cause: Cause): boolean => cause === 'cpu' || cause === 'disk';

/** Returns the fraction of a stream's time spent on each cause. The fractions sum to 1. */
function sharesOf(
  stream: StreamEvent,
  limitOf: (source: string) => Limit | undefined,
): readonly (readonly [Cause, number, (Limit | undefined)?])[] {
  const { outcome, source, from, limitMs, verifyMs, writeMs } = stream;
  if (outcome === 'corrupt') return [['bad', 1]];
  const ms = Math.max(stream.endedAtMs - stream.beganAtMs, limitMs + verifyMs + writeMs);
  const sender = source === 'peer' || source === 'seeder' ? source : 'origin';
  const ownLimit: Limit =
    sender === 'origin' ? (limitOf(OWN_READS) ?? { name: 'origin' }) : (limitOf(OWN_DOWNLOADS) ?? { name: 'download' });
  const limit = limitMs > LIMITED_FRACTION * ms ? ownLimit : from && limitOf(from);
  return [
    ['budget', limitMs / ms, ownLimit],
    ['cpu', verifyMs / ms],
    ['disk', writeMs / ms],
    [limit ? 'budget' : sender, Math.max(0, 1 - (limitMs + verifyMs + writeMs) / ms), limit],
  ];
}

function nothing(): Record<Cause, number> {
  return Object.fromEntries(causes.map((cause) => [cause, 0])) as Record<Cause, number>;
}
