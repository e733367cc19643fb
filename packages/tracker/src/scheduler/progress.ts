/** Measures how long a stream has been lagging or stalled. `Monitor` acts on the results. */
import { REPORT_MS, WHOLE_SHARE } from '../segments/segment-messages.ts';
import { STREAMS } from './model.ts';
import type { Stream } from './model.ts';
import { rateOf } from './speeds.ts';
import { URGENT_STALL } from './urgent-stalls.ts';

/** A stream is lagging if it runs below this fraction of the typical stream rate. */
export const LAG_FACTOR = 0.4;
/** After this much lag, a stream is reassigned to another node, which is cheap. */
const MOVE_MS = 450;
/**
 * Additional lag after which a segment's first reader is replaced (`REPLACE_MS`) or a source is abandoned
 * (`GIVE_UP_MS`). Either action can add load on a seeder or the origin.
 */
export const REPLACE_MS = 1000;
export const GIVE_UP_MS = 2500;
/**
 * A stream that advances by less than `fraction` of its segment within `ms` has stalled, regardless of other streams'
 * speeds.
 */
export const STALL = { ms: 5000, fraction: 0.02 } as const;
/** A progress report is considered late after this long. */
export const LATE_MS: number = 2 * REPORT_MS;
/** A stream has fallen behind its relay if the relay has received this much more of the segment. */
const BEHIND_PERMILLE = 100;
/**
 * Hosts relay data in blocks of this size, so progress is reported in steps. A lagging stream is not reassigned before
 * a typical stream would have received `MIN_BLOCKS` blocks.
 */
const BLOCK_BYTES = 256 * 1024;
const MIN_BLOCKS = 3;

interface Report {
  readonly permille: number;
  /** The typical rate of one stream, in bytes per second. */
  readonly usualRate: number;
  readonly nowMs: number;
}

export function recordProgress(stream: Stream, { permille, usualRate, nowMs }: Report): void {
  const { need, source, parent, total, lag, stall, urgentStall } = stream;
  const share = stream.isWhole ? 1 : need.share;
  const streamBytes = need.bytes * Math.max(1 / WHOLE_SHARE, share - need.cachedShare);
  const bytes = (Math.max(0, permille - need.permille) * streamBytes) / 1000;
  const elapsedMs = nowMs - stream.reportedAtMs;

  if (bytes > 0) need.segment.pack.advancedAtMs = nowMs;
  need.host.receivedBytes += bytes;
  if (source !== undefined) source.sentBytes += bytes;
  need.permille = Math.max(need.permille, permille);
  stream.reportedAtMs = nowMs;
  stream.silentMs = 0;
  total.ms += elapsedMs;
  total.bytes += bytes;
  if (bytes > 0) need.host.linkRate = need.host.receiving.values().reduce((sum, each) => sum + rateOf(each.total), 0);
  for (const span of [lag, stall, urgentStall]) {
    // Cap the elapsed time. A late report means that the tracker or the reader was not running, not that the source is
    // slow.
    // Scenario: "does not penalize any source after the tracker itself was paused".
    span.ms += Math.min(elapsedMs, LATE_MS);
    span.bytes += bytes;
  }

  // A stream that keeps up with its relay cannot go any faster, so it is neither lagging nor stalled.
  // Scenario: "waits for a seeder that is throttled".
  // Scenario: "limits the cost of slow sources to 12 s or 4x the ideal time".
  const followsRelay = parent !== undefined && parent.need.permille - permille <= BEHIND_PERMILLE;
  if (followsRelay || rateOf(lag) >= LAG_FACTOR * usualRate) reset(lag);
  if (followsRelay || stall.bytes >= STALL.fraction * streamBytes) reset(stall);
  // Until the need is urgent, the host reports only complete chunks, so its progress is too coarse to detect an urgent
  // stall.
  const hasAdvanced = urgentStall.bytes >= Math.min(URGENT_STALL.bytes, URGENT_STALL.fraction * streamBytes);
  if (hasAdvanced || need.urgentPosition === undefined) reset(urgentStall);
}

/**
 * The lag after which a stream is reassigned, given that a typical host receives `usualRate` bytes per second.
 * Scenario: "does not reassign streams when slow links make progress coarse-grained".
 */
export function lagToMoveMs(usualRate: number): number {
  return Math.max(MOVE_MS, (MIN_BLOCKS * BLOCK_BYTES * STREAMS * 1000) / usualRate);
}

function reset(span: { ms: number; bytes: number }): void {
  span.ms = 0;
  span.bytes = 0;
}
