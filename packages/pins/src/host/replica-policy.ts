/** Rate limits and scheduling for fetching replicas of shelved snapshots. No user waits for these transfers. */
import { createSemaphore, createTokenBucket, type Clock } from '@quarry/runtime';
import type { Pace } from './fill-base.ts';
import { sliceRanges, type FillPolicy } from './fill-work.ts';

/** The fraction of the link that replication can use. A link of unknown speed or below 1 Gbit/s counts as 1 Gbit/s. */
const LINK_FRACTION = 1 / 8;
const MIN_BYTES_PER_SECOND = 16 * 2 ** 20;
/**
 * Replication fetches data in slices. A slice is one segment, or a quarter of a second's worth of data on a fast link.
 */
const MIN_SLICE_BYTES = 16 * 2 ** 20;
const SLICE_SECONDS = 0.25;
/**
 * The length of a turn. Most replicas finish downloading within one turn, and a larger one then yields to the queued
 * replicas.
 */
const TURN_SECONDS = 300;

/** Fetches one replica at a time. Other transfers that use the returned `pace` share the same bandwidth limit. */
export function createReplicaPolicy(clock: Clock, linkBytesPerSecond = 0): FillPolicy & { readonly pace: Pace } {
  const bytesPerSecond = Math.max(MIN_BYTES_PER_SECOND, LINK_FRACTION * linkBytesPerSecond);
  const pace = createPace(clock, bytesPerSecond);
  const sliceBytes = sliceBytesAt(bytesPerSecond);
  const turnBytes = sliceBytes * Math.ceil((TURN_SECONDS * bytesPerSecond) / sliceBytes);
  return {
    pace,
    downloading: createSemaphore(1),
    turnsOf: (file, ranges) =>
      sliceRanges(ranges, turnBytes).map((ofTurn) => async (options) => {
        for (const slice of sliceRanges(ofTurn, sliceBytes)) {
          const { wantedBytes, presentBytes } = await file.fill(slice, { isBackground: true, ...options });
          await pace(wantedBytes - presentBytes, options);
        }
      }),
  };
}

export function createPace(clock: Clock, bytesPerSecond: number): Pace {
  const burst = sliceBytesAt(bytesPerSecond);
  const bucket = createTokenBucket({ tokensPerSecond: bytesPerSecond, burst, nowMs: clock.now() });
  return (bytes, options) => clock.sleep(bucket.take(clock.now(), bytes), options);
}

/** Rounds the slice size up to complete segments, so that no chunk spans two slices. */
function sliceBytesAt(bytesPerSecond: number): number {
  return MIN_SLICE_BYTES * Math.ceil((SLICE_SECONDS * bytesPerSecond) / MIN_SLICE_BYTES);
}
