/** Keeps the last streams of this host. When a download ends, the streams of its time explain its duration. */
import type { BytesBySource } from '@quarry/content';
import type { Clock } from '@quarry/runtime';
import type { StreamEvent } from '@quarry/tracker';
import { attributeTime, causes } from './attribute-time.ts';
import type { Cause } from './attribute-time.ts';
import type { PressureLog } from './pressure.ts';
import type { FetchRecord, PeerUse } from './record-file.ts';

/**
 * `gateway`: a download by Nova; `file`: by the command line; `prefetch`: because another node asked this one to store
 * the image; `unshelve`: to prepare the disk of an instance; `base`: to write a base file.
 */
export type FetchVia = 'gateway' | 'file' | 'prefetch' | 'unshelve' | 'base' | 'rehearsal';

export interface RunningDownload {
  readonly via: FetchVia;
  readonly beganMs: number;
  /** Bytes that came from this host's disk, and bytes that have not arrived. Default: as far as the swarm knows. */
  readonly progress?: (() => { readonly localBytes: number; readonly missingBytes: number }) | undefined;
}

/** Receives the end of each download. */
export interface FetchLog {
  /** The download counts as running until the result is disposed. */
  fetchBegan?(download: Omit<RunningDownload, 'beganMs'>): Disposable;
  /** Counts the data of a lazy file, which arrives after its download has ended. */
  lazyFileFilled?(bytesBySource: BytesBySource): void;
  fetchEnded(end: FetchEnd): void;
}

export interface FetchEnd {
  readonly image: string;
  readonly via: FetchVia;
  readonly durationMs: number;
  readonly isOk: boolean;
  /** Code of the error, or of the trouble that a successful download had. */
  readonly reason?: string | undefined;
  /** Message of the error. */
  readonly message?: string | undefined;
  readonly bytesBySource?: BytesBySource | undefined;
  /** Time in which the client did not read. */
  readonly readerMs?: number | undefined;
  /** Header of a caller that traces its request (W3C Trace Context). */
  readonly traceparent?: string | undefined;
  /** Called at once with the main reason for the time or the failure. Such a download is not recorded. */
  readonly onlyExplain?: ((cause: string) => void) | undefined;
}

interface FetchRecorder extends FetchLog {
  readonly observe: (stream: StreamEvent) => void;
  /** The record that a download would get if it ended now. */
  readonly recordOf: (end: FetchEnd) => FetchRecord;
}

/** What the recorder asks the rest of the daemon. */
export interface HostFacts {
  readonly linkBytesPerSecond: number | undefined;
  /** Why this host cannot use other hosts now. */
  readonly trouble?: (() => string | undefined) | undefined;
  readonly runningStreams?: (() => readonly StreamEvent[]) | undefined;
  readonly pressure?: Pick<PressureLog, 'since'> | undefined;
}

/** Enough for 64 GiB of large images. */
const MAX_STREAMS = 4096;
const MAX_ENDS = 256;
const KEPT_PEERS = 6;
/** Reasons that only describe an effect. The state of this host may name the cause. */
const VAGUE = new Set([undefined, 'unknown-image', 'IMAGE_STALLED', 'IMAGE_UNKNOWN_PARTS', 'SWARM_CUT_OFF']);

export function createFetchRecorder(
  { clock, linkBytesPerSecond, trouble, ...host }: HostFacts & { readonly clock: Clock },
  onRecord: (record: FetchRecord, end: FetchEnd) => void,
): FetchRecorder {
  const recent: StreamEvent[] = [];
  const endTimes: number[] = [];
  let made = 0;
  const recordOf = (end: FetchEnd): FetchRecord => {
    const endedMs = clock.now();
    const beganMs = endedMs - end.durationMs;
    const beside = endTimes.filter((atMs) => atMs > beganMs).length;
    const beganAtMs = clock.wallMs() - end.durationMs;
    const streams = [...recent.filter(({ endedAtMs }) => endedAtMs > beganMs), ...(host.runningStreams?.() ?? [])];
    const streamedBytes = streams.reduce((sum, one) => sum + (one.source === 'origin' ? one.plainBytes : 0), 0);
    const isDirect = (end.bytesBySource?.origin ?? 0) > streamedBytes;
    const pressure = host.pressure?.since(beganMs) ?? [];
    const facts = { beganMs, endedMs, readerMs: end.readerMs ?? 0, linkBytesPerSecond, isDirect, pressure };
    const { waits: spent, parts } = attributeTime(streams, facts);
    const waits: Partial<Record<Cause, number>> = {};
    for (const cause of causes) if (spent[cause] >= 0.005) waits[cause] = Math.round(spent[cause] * 100) / 100;
    return {
      fetch: `${Math.floor(beganAtMs).toString(36)}${(made % 1296).toString(36).padStart(2, '0')}`,
      image: end.image,
      via: end.via,
      beganAtMs,
      durationMs: end.durationMs,
      isOk: end.isOk,
      error: end.isOk ? null : (end.reason ?? 'failed'),
      ...(end.message !== undefined && { message: end.message }),
      trouble: VAGUE.has(end.reason) ? (trouble?.() ?? end.reason) : end.reason,
      bytesBySource: end.bytesBySource ?? { local: 0, peer: 0, seeder: 0, origin: 0 },
      waits,
      parts,
      peers: peerUses(streams),
      streams: streams.length,
      beside,
    };
  };
  return {
    recordOf,
    observe(stream) {
      if (recent.push(stream) > MAX_STREAMS) recent.shift();
    },
    fetchEnded(end) {
      made += 1;
      const record = recordOf(end);
      if (endTimes.push(clock.now()) > MAX_ENDS) endTimes.shift();
      onRecord(record, end);
    },
  };
}

/** The peers that sent wrong data, and those that took the most time. */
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
