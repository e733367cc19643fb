/** Measures for how long a stream has lagged or stalled. `Monitor` draws the conclusions. */
import { REPORT_MS, WHOLE_SHARE } from '../segments/segment-messages.ts';
import { STREAMS } from './model.ts';
import type { Stream } from './model.ts';
import { rateOf } from './speeds.ts';
import { URGENT_STALL } from './urgent-stalls.ts';

/** A stream lags below this part of the usual speed of a stream. */
export const LAG_FACTOR = 0.4;
/** After this much lag a stream moves to another node, which costs little. */
const MOVE_MS = 450;
/** After this much more, the first reader of a segment is replaced, and a source is given up. Both can load a root. */
export const REPLACE_MS = 1000;
export const GIVE_UP_MS = 2500;
/** A stream that gains less than this part of its segment in this time has stalled, however fast others are. */
export const STALL = { ms: 5000, part: 0.02 } as const;
/** A report is late after this time. */
export const LATE_MS: number = 2 * REPORT_MS;
/** A stream is behind its relay if the relay has received this much more of the segment. */
const BEHIND_PERMILLE = 100;
/** Hosts pass bytes on in blocks of this size, so progress comes in steps. A stream gets time for some of them. */
const BLOCK_BYTES = 256 * 1024;
const MIN_BLOCKS = 3;

interface Report {
  readonly permille: number;
  /** Bytes per second of a usual stream. */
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
    // A late report says little about the source: the tracker or the reader has not run.
    // Scenario: "blames no source after it has paused itself".
    span.ms += Math.min(elapsedMs, LATE_MS);
    span.bytes += bytes;
  }

  // A stream cannot be faster than the relay that it follows closely.
  // Scenario: "waits for a seeder that sends at".
  // Scenario: "costs at most 12 s, or four times the time".
  const followsRelay = parent !== undefined && parent.need.permille - permille <= BEHIND_PERMILLE;
  if (followsRelay || rateOf(lag) >= LAG_FACTOR * usualRate) reset(lag);
  if (followsRelay || stall.bytes >= STALL.part * streamBytes) reset(stall);
  // Until a reader waits, a host reports only whole chunks.
  const hasAdvanced = urgentStall.bytes >= Math.min(URGENT_STALL.bytes, URGENT_STALL.part * streamBytes);
  if (hasAdvanced || need.urgentPosition === undefined) reset(urgentStall);
}

/**
 * The lag after which a stream moves, if a usual host receives `usualRate` bytes per second.
 * Scenario: "moves no stream if slow links make progress come in steps".
 */
export function lagToMoveMs(usualRate: number): number {
  return Math.max(MOVE_MS, (MIN_BLOCKS * BLOCK_BYTES * STREAMS * 1000) / usualRate);
}

function reset(span: { ms: number; bytes: number }): void {
  span.ms = 0;
  span.bytes = 0;
}
