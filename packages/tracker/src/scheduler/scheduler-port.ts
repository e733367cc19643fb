import type { PackId, PeerId } from '@quarry/content';
import type { PackHolding, SegmentNotice, SegmentUpdate } from '../segments/segment-messages.ts';

export interface ScheduledHost {
  readonly peer: PeerId;
  /** Empty: unknown. */
  readonly zone: string;
  /** A seeder. It sends over the link of the image store. */
  readonly isSeeder: boolean;
}

/**
 * Assigns a source to each segment that a host needs. It has no I/O and no clock. Any host may lie in any update. The
 * memory for each host is bounded.
 */
export interface Scheduler {
  join(host: ScheduledHost, nowMs: number): void;
  leave(peer: PeerId, nowMs: number): void;
  /** Never throws. */
  update(peer: PeerId, update: SegmentUpdate, nowMs: number): void;
  /**
   * Call it soon after updates, and every `REPORT_MS`. While `isSettling` is set, it sends no host to the origin and
   * calls no segment unavailable.
   */
  decide(nowMs: number, state: { readonly isSettling: boolean }): ReadonlyMap<PeerId, SegmentNotice>;
  /** Like `decide`, but only for the urgent needs of one host. It is cheap, so call it right after their update. */
  decideUrgent(
    peer: PeerId,
    nowMs: number,
    state: { readonly isSettling: boolean },
  ): ReadonlyMap<PeerId, SegmentNotice>;
  /** The segments of a pack that each host has reported. */
  holdings(pack: PackId): Iterable<readonly [PeerId, PackHolding]>;
  /**
   * The segments that hosts need and this seeder has, but that fewer than `minHolders` other hosts have whole. Only
   * nodes count whose streams this tracker has seen to end well, and that it has not set aside.
   */
  atRisk(seeder: PeerId, minHolders: number): { readonly segments: number; readonly needers: readonly PeerId[] };
  stats(): SchedulerStats;
}

export interface SchedulerStats {
  readonly streams: number;
  /** Needs that have no stream. */
  readonly waitingSegments: number;
  /** Streams from a seeder or the origin, and how many of them brought a segment that had left there before. */
  readonly originStreams: number;
  readonly repeatedOriginStreams: number;
  /** Hosts that are no source for now, and why. */
  readonly setAside: readonly { readonly peer: PeerId; readonly reason: string }[];
}
