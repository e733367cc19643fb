import type { PackId, PeerId } from '@quarry/content';
import type { PackHolding, SegmentNotice, SegmentUpdate } from '../segments/segment-messages.ts';

export interface ScheduledHost {
  readonly peer: PeerId;
  /** Empty if unknown. */
  readonly zone: string;
  /** Whether the host is a seeder, which sends over the Glance store's link. */
  readonly isSeeder: boolean;
}

/**
 * Assigns a source to each segment that a host needs. The scheduler performs no I/O and has no clock. It must tolerate
 * incorrect or malicious updates from any host, and its memory use per host is bounded.
 */
export interface Scheduler {
  join(host: ScheduledHost, nowMs: number): void;
  leave(peer: PeerId, nowMs: number): void;
  /** Never throws. */
  update(peer: PeerId, update: SegmentUpdate, nowMs: number): void;
  /**
   * Call this soon after updates, and every `REPORT_MS`. While `isSettling` is set, the scheduler neither assigns
   * origin reads nor declares segments unavailable.
   */
  decide(nowMs: number, state: { readonly isSettling: boolean }): ReadonlyMap<PeerId, SegmentNotice>;
  /**
   * Like `decide`, but handles only one host's urgent needs. It is cheap enough to call right after each urgent update.
   */
  decideUrgent(
    peer: PeerId,
    nowMs: number,
    state: { readonly isSettling: boolean },
  ): ReadonlyMap<PeerId, SegmentNotice>;
  /** The segments of a pack that each host has reported. */
  holdings(pack: PackId): Iterable<readonly [PeerId, PackHolding]>;
  /**
   * Finds the needed segments that this seeder has, but that fewer than `minHolders` other hosts have in full. A node
   * counts as a holder only if this tracker saw its stream finish successfully and has not suspended it.
   */
  atRisk(seeder: PeerId, minHolders: number): { readonly segments: number; readonly needers: readonly PeerId[] };
  stats(): SchedulerStats;
}

export interface SchedulerStats {
  readonly streams: number;
  /** The number of needed segments that have no stream. */
  readonly waitingSegments: number;
  /**
   * The number of streams from a root (a seeder or the origin), and how many of those carried a segment that had
   * already been read from a root.
   */
  readonly originStreams: number;
  readonly repeatedOriginStreams: number;
  /** The hosts that are temporarily suspended as sources, with the reason. */
  readonly suspended: readonly { readonly peer: PeerId; readonly reason: string }[];
}
