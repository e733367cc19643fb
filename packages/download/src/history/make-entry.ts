/**
 * Retains this host's most recent streams. When a download finishes, the streams that overlapped with it are used to
 * explain its duration.
 */
import { isSuccess, type DownloadEnd } from '@quarry/content';
import type { Clock } from '@quarry/runtime';
import type { StreamEvent } from '@quarry/tracker';
import { attributeTime, causes, sumLimits } from './attribute-time.ts';
import type { Attribution, TimeByCause } from './attribute-time.ts';
import type { HistoryEntry, PeerUse } from './history-entry.ts';
import type { LimitLog } from './limit-log.ts';
import type { PressureLog } from './pressure.ts';
import type { Period } from './seeder-waits.ts';

type EndedDownload = DownloadEnd & Pick<HistoryEntry, 'fetch' | 'image' | 'via' | 'durationMs' | 'bytesBySource'>;

interface EntryMaker {
  readonly observe: (stream: StreamEvent) => void;
  /** Builds the entry of a download that is finishing now. */
  readonly entryOf: (ended: EndedDownload, seederWaits: readonly Period[]) => HistoryEntry;
  /** Extends an entry backward by earlier periods in which the download only waited for a seeder. */
  readonly withSeederWaits: (entry: HistoryEntry, seederWaits: readonly Period[]) => HistoryEntry;
  /** Counts a finished download for `HistoryEntry.overlappingDownloads`. */
  readonly noteEnd: () => void;
}

/** Host state that can help explain a download. */
export interface HostFacts {
  readonly linkBytesPerSecond?: number | undefined;
  /** Returns the reason why this host currently cannot use other hosts, if any. */
  readonly swarmProblem?: (() => string | undefined) | undefined;
  readonly runningStreams?: (() => readonly StreamEvent[]) | undefined;
  readonly pressure?: Pick<PressureLog, 'since'> | undefined;
}

/** Number of streams to retain, which is enough for 64 GiB of large images. */
const MAX_STREAMS = 4096;
const MAX_ENDS = 256;
const KEPT_PEERS = 6;
const KEPT_LIMITS = 4;
/** Reasons that only describe a symptom. For these, the host's state may reveal the root cause. */
const VAGUE = new Set([undefined, 'unknown-image', 'IMAGE_STALLED', 'IMAGE_UNKNOWN_LAYOUT', 'SWARM_PARTITIONED']);

export function createEntryMaker(
  clock: Clock,
  { linkBytesPerSecond, swarmProblem, ...host }: HostFacts,
  limitLog: Pick<LimitLog, 'at'>,
): EntryMaker {
  const recent: StreamEvent[] = [];
  const endTimes: number[] = [];
  const entryOf: EntryMaker['entryOf'] = (end, seederWaits) => {
    const endedMs = clock.now();
    const beganMs = endedMs - end.durationMs;
    const overlappingDownloads = endTimes.filter((atMs) => atMs > beganMs).length;
    const beganAtMs = clock.wallMs() - end.durationMs;
    const streams = [...recent.filter(({ endedAtMs }) => endedAtMs > beganMs), ...(host.runningStreams?.() ?? [])];
    const streamedBytes = streams.reduce((sum, one) => sum + (one.source === 'origin' ? one.plainBytes : 0), 0);
    const isDirect = end.bytesBySource.origin > streamedBytes;
    const pressure = host.pressure?.since(beganMs) ?? [];
    const facts = { beganMs, endedMs, readerMs: end.readerMs ?? 0, linkBytesPerSecond, isDirect, pressure };
    const { waits: spent, parts, limits } = attributeTime(streams, { ...facts, seederWaits, limitAt: limitLog.at });
    return {
      fetch: end.fetch,
      image: end.image,
      via: end.via,
      beganAtMs,
      durationMs: end.durationMs,
      result: end.result,
      error: isSuccess(end) ? null : (end.reason ?? 'failed'),
      ...(end.message !== undefined && { message: end.message }),
      ...(end.isCloned !== undefined && { isCloned: end.isCloned }),
      swarmProblem: VAGUE.has(end.reason) ? (swarmProblem?.() ?? end.reason) : end.reason,
      bytesBySource: end.bytesBySource,
      waits: rounded(spent),
      ...(limits.length > 0 && { limits: limits.slice(0, KEPT_LIMITS) }),
      parts,
      peers: peerUses(streams),
      streams: streams.length,
      overlappingDownloads,
    };
  };
  return {
    entryOf,
    withSeederWaits: (entry, seederWaits) =>
      seederWaits.reduceRight((later, { fromMs, toMs }) => {
        const facts = { beganMs: fromMs, endedMs: toMs, readerMs: 0, linkBytesPerSecond, isDirect: false };
        const known = { pressure: host.pressure?.since(fromMs) ?? [], limitAt: limitLog.at };
        return withEarlier(later, attributeTime([], { ...facts, ...known, seederWaits: [{ fromMs, toMs }] }));
      }, entry),
    observe(stream) {
      if (recent.push(stream) > MAX_STREAMS) recent.shift();
    },
    noteEnd() {
      if (endTimes.push(clock.now()) > MAX_ENDS) endTimes.shift();
    },
  };
}

function rounded(spent: TimeByCause): Partial<TimeByCause> {
  const counted = causes.filter((cause) => spent[cause] >= 0.005);
  return Object.fromEntries(counted.map((cause) => [cause, Math.round(spent[cause] * 100) / 100]));
}

function withEarlier(entry: HistoryEntry, earlier: Attribution): HistoryEntry {
  const waitMs = earlier.parts.at(-1)?.toMs ?? 0;
  if (waitMs === 0) return entry;
  const later = entry.parts.map((part) => ({ ...part, fromMs: part.fromMs + waitMs, toMs: part.toMs + waitMs }));
  const last = earlier.parts.at(-1);
  const [next] = later;
  const isContinued = last && next?.cause === last.cause;
  const parts = isContinued
    ? [...earlier.parts.slice(0, -1), { ...next, fromMs: last.fromMs }, ...later.slice(1)]
    : [...earlier.parts, ...later];
  const waits = { ...earlier.waits };
  for (const cause of causes) waits[cause] += entry.waits[cause] ?? 0;
  const limits = sumLimits([...earlier.limits, ...(entry.limits ?? [])]).slice(0, KEPT_LIMITS);
  return {
    ...entry,
    beganAtMs: entry.beganAtMs - waitMs,
    durationMs: entry.durationMs + waitMs,
    waits: rounded(waits),
    ...(limits.length > 0 && { limits }),
    parts,
  };
}

/** Returns the peers that sent corrupt data, followed by those that accounted for the most time. */
function peerUses(streams: readonly StreamEvent[]): PeerUse[] {
  return [...Map.groupBy(streams, ({ from }) => from)]
    .flatMap(([peer, own]) =>
      peer === undefined
        ? []
        : {
            peer,
            bytes: own.reduce((sum, { wireBytes }) => sum + wireBytes, 0),
            ms: Math.round(own.reduce((sum, { beganAtMs, endedAtMs }) => sum + endedAtMs - beganAtMs, 0)),
            isCorrupt: own.some(({ outcome }) => outcome === 'corrupt'),
          },
    )
    .sort((a, b) => Number(b.isCorrupt) - Number(a.isCorrupt) || b.ms - a.ms)
    .slice(0, KEPT_PEERS);
}
