/**
 * Retains this host's most recent streams. When a download finishes, the streams that overlapped with it are used to
 * explain its duration.
 */
import { isSuccess, type DownloadEnd } from '@quarry/content';
import type { Clock } from '@quarry/runtime';
import type { StreamEvent } from '@quarry/tracker';
import { attributeTime, causes } from './attribute-time.ts';
import type { Cause } from './attribute-time.ts';
import type { HistoryEntry, PeerUse } from './history-entry.ts';
import type { PressureLog } from './pressure.ts';
import type { Period } from './seeder-waits.ts';

type EndedDownload = DownloadEnd & Pick<HistoryEntry, 'fetch' | 'image' | 'via' | 'durationMs' | 'bytesBySource'>;

interface EntryMaker {
  readonly observe: (stream: StreamEvent) => void;
  /** Builds the entry of a download that is finishing now. */
  readonly entryOf: (ended: EndedDownload, seederWaits: readonly Period[]) => HistoryEntry;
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
/** Reasons that only describe a symptom. For these, the host's state may reveal the root cause. */
const VAGUE = new Set([undefined, 'unknown-image', 'IMAGE_STALLED', 'IMAGE_UNKNOWN_LAYOUT', 'SWARM_PARTITIONED']);

export function createEntryMaker(clock: Clock, { linkBytesPerSecond, swarmProblem, ...host }: HostFacts): EntryMaker {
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
    const { waits: spent, parts } = attributeTime(streams, { ...facts, seederWaits });
    const waits: Partial<Record<Cause, number>> = {};
    for (const cause of causes) if (spent[cause] >= 0.005) waits[cause] = Math.round(spent[cause] * 100) / 100;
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
      waits,
      parts,
      peers: peerUses(streams),
      streams: streams.length,
      overlappingDownloads,
    };
  };
  return {
    entryOf,
    observe(stream) {
      if (recent.push(stream) > MAX_STREAMS) recent.shift();
    },
    noteEnd() {
      if (endTimes.push(clock.now()) > MAX_ENDS) endTimes.shift();
    },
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
