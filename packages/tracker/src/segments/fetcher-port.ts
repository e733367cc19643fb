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
  /** Called for a source that has deliberately sent corrupt data. */
  readonly ban: (peer: PeerId, reason: string) => void;
  /** Called when a stream ends. Must be fast and must not throw. */
  readonly observe?: ((event: StreamEvent) => void) | undefined;
}

/**
 * The host side of the segment service. It reports needs and holdings to the tracker, and runs the assigned streams.
 */
export interface Fetcher extends Pick<Swarm, 'fetch'> {
  /** Snapshots of the running streams, reported as if they were aborted now. */
  runningStreams(): readonly StreamEvent[];
  stats(): FetcherStats;
  /**
   * Queries the tracker for the segments of these packs that each host has. `whole` contains the chunks of complete
   * segments, and `partial` lists the packs of which the host has additional chunks. Rejects with the same errors as
   * `Network.call`.
   */
  holdings(
    packs: readonly { readonly pack: PackId; readonly chunkCount: number }[],
    options: Abortable,
  ): Promise<
    ReadonlyMap<PeerId, { readonly whole: ReadonlyMap<PackId, ChunkSet>; readonly partial: readonly PackId[] }>
  >;
  /** For seeders: queries the tracker for what would be lost if this host stopped now. See `Scheduler.atRisk`. */
  atRisk(
    minHolders: number,
    options: Abortable,
  ): Promise<{ readonly segments: number; readonly needers: readonly PeerId[] }>;
  /** Rejects all fetches with SWARM_CLOSED. */
  close(): Promise<void>;
}

export interface FetcherStats {
  readonly fetches: number;
  readonly streams: number;
  /** The number of needed segments without a stream, and how many of those no host has. */
  readonly waitingSegments: number;
  readonly unavailableSegments: number;
  /** Uncompressed bytes received since startup. */
  readonly receivedBySource: Readonly<Record<SourceKind, number>>;
  readonly corruptStreams: number;
}

/** Describes a finished stream on this host. Times are `Clock.now` values in milliseconds. */
export interface StreamEvent extends SegmentResult {
  readonly segment: number;
  readonly source: SourceKind;
  /** Undefined for the origin. */
  readonly from: PeerId | undefined;
  readonly beganAtMs: number;
  readonly endedAtMs: number;
}
