/**
 * Pure functions that decide which chunks of a segment this host requests now. A stream delivers chunks in ascending
 * order and TCP has no priorities, so a stream that would delay an urgent chunk must be stopped. All chunk lists are
 * sorted in ascending order.
 */
import type { FetchPriority } from '@quarry/content';
import { mayRun, PRIORITIES } from './priority-gate.ts';
import type { PriorityGate } from './priority-gate.ts';

/**
 * A sequential reader requests its next chunk within this time. Until then, other readers do not preempt its stream.
 */
export const RETURN_MS = 50;

/** The missing chunks of one segment, grouped by fetch priority. */
export interface MissingInSegment extends Readonly<Record<FetchPriority, readonly number[]>> {
  /** Urgent chunks that cannot be stored in the cache. */
  readonly uncached: readonly number[];
}

export interface StreamState {
  /** The chunks that the stream has not delivered yet. */
  readonly left: readonly number[];
  /** The number of chunks that the running stream can deliver in the time it would take to start a new one. */
  readonly soonCount: number;
  /** The urgent chunks for which the stream was opened. */
  readonly urgent: readonly number[];
  /** When a reader was last blocked on the stream. Undefined if none ever was. */
  readonly waitedAtMs: number | undefined;
  readonly isInMemory: boolean;
  /**
   * For a stream of an entire segment, the priorities of the fetches that it has already served. Other hosts may be
   * relaying such a stream, so it continues while any of these priorities is allowed to run.
   */
  readonly relayedFor: readonly FetchPriority[];
}

export interface StreamRequest {
  /** The chunks that a new stream would request. Empty if the segment is not needed or its fetches are paused. */
  readonly chunks: readonly number[];
  /** The prefix of `chunks` on which a reader is blocked. */
  readonly urgent: readonly number[];
  readonly isInMemory: boolean;
  /** Whether the running stream should continue. */
  readonly keepsStream: boolean;
}

type Moment = Pick<PriorityGate, 'lowest' | 'isUrgentWaiting' | 'nowMs'>;

export function decideRequest(missing: MissingInSegment, stream: StreamState | undefined, gate: Moment): StreamRequest {
  const isInMemory = missing.uncached.length > 0;
  const urgent = isInMemory ? missing.uncached : missing.urgent;
  const last = urgent.at(-1);
  if (last !== undefined) {
    const ahead = isInMemory ? [] : missing.readAhead.filter((chunk) => chunk > last);
    const keepsStream = stream?.isInMemory === isInMemory && deliversNext(stream, urgent);
    return { chunks: [...urgent, ...ahead], urgent, isInMemory, keepsStream };
  }
  const chunks = union(PRIORITIES.filter((priority) => mayRun(priority, gate)).map((priority) => missing[priority]));
  return { chunks, urgent, isInMemory, keepsStream: stream !== undefined && shouldContinue(stream, missing, gate) };
}

/**
 * Whether to keep the running stream for these urgent chunks. It is kept if a new stream would not deliver them sooner,
 * or would delay the urgent chunks that this one was opened for.
 */
function deliversNext({ left, soonCount, urgent: opened }: StreamState, urgent: readonly number[]): boolean {
  const isUrgent = new Set(urgent);
  const coming = left.filter((chunk) => isUrgent.has(chunk));
  if (coming.length === left.length || overlap(coming, opened)) return true;
  const othersBefore = left.indexOf(urgent.at(-1) ?? -1) + 1 - coming.length;
  return coming.length === urgent.length && othersBefore <= soonCount;
}

/** Whether a stream should continue even though no reader is blocked on its segment. */
function shouldContinue(
  { left, waitedAtMs, isInMemory, relayedFor }: StreamState,
  missing: MissingInSegment,
  gate: Moment,
): boolean {
  if (isInMemory) return false;
  if (left.length === 0 || relayedFor.some((priority) => mayRun(priority, gate))) return true;
  // A sequential reader will need this stream again, so keep it even while its priority is paused.
  const isFollowed = waitedAtMs !== undefined && (!gate.isUrgentWaiting || gate.nowMs < waitedAtMs + RETURN_MS);
  return PRIORITIES.some((priority) => (isFollowed || mayRun(priority, gate)) && overlap(left, missing[priority]));
}

function overlap(chunks: readonly number[], others: readonly number[]): boolean {
  return chunks.some((chunk) => others.includes(chunk));
}

function union(lists: readonly (readonly number[])[]): readonly number[] {
  const filled = lists.filter((list) => list.length > 0);
  return filled.length > 1 ? [...new Set(filled.flat())].sort((a, b) => a - b) : (filled[0] ?? []);
}
