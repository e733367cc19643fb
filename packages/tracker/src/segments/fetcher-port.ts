import type { ChunkSet, PackId, PeerId, SegmentResult, SourceKind, Swarm } from '@quarry/content';
import type { PackCache, Transfer } from '@quarry/content';
import type { Network } from '@quarry/network';
import type { Abortable, Clock, Logger } from '@quarry/runtime';
import type { TrackerClient } from '../service.ts';

export interface FetcherDeps {
  readonly client: TrackerClient;
  readonly network: Pick<Network, 'call'>;
  readonly transfer: Pick<Transfer, 'receive'>;
  readonly cache: PackCache;
  readonly clock: Clock;
  readonly logger: Logger;
  /** Called for a source that has sent wrong data on purpose. */
  readonly ban: (peer: PeerId, reason: string) => void;
  /** Called when a stream has ended. Must be fast, and must not throw. */
  readonly observe?: ((event: StreamEvent) => void) | undefined;
}

/** The host's half of the segment service: it reports needs and holdings, and runs the streams that it is assigned. */
export interface Fetcher extends Pick<Swarm, 'fetch'> {
  /** The running streams, as if they were aborted now. */
  runningStreams(): readonly StreamEvent[];
  stats(): FetcherStats;
  /**
   * Asks the tracker which segments of these packs each host has. The sets contain the chunks of whole segments.
   * `partial` lists the packs of which the host has further chunks. Rejects like `Network.call`.
   */
  holdings(
    packs: readonly { readonly pack: PackId; readonly chunkCount: number }[],
    options: Abortable,
  ): Promise<
    ReadonlyMap<PeerId, { readonly whole: ReadonlyMap<PackId, ChunkSet>; readonly partial: readonly PackId[] }>
  >;
  /** On a seeder: asks the tracker what would be lost if this host stopped now. See `Scheduler.atRisk`. */
  atRisk(
    minHolders: number,
    options: Abortable,
  ): Promise<{ readonly segments: number; readonly needers: readonly PeerId[] }>;
  /** Ends all fetches with SWARM_CLOSED. */
  close(): Promise<void>;
}

export interface FetcherStats {
  readonly fetches: number;
  readonly streams: number;
  /** Needed segments that have no stream, and those of them that no host has. */
  readonly waitingSegments: number;
  readonly unavailableSegments: number;
  /** Plain bytes since the start. */
  readonly receivedBySource: Readonly<Record<SourceKind, number>>;
  readonly corruptStreams: number;
}

/** A stream of this host has ended. Times are milliseconds of `Clock.now`. */
export interface StreamEvent extends SegmentResult {
  readonly segment: number;
  readonly source: SourceKind;
  /** Undefined for the origin. */
  readonly from: PeerId | undefined;
  readonly beganAtMs: number;
  readonly endedAtMs: number;
}
