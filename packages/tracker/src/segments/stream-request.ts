/**
 * Decides what this host asks for now in one segment. Pure. A stream brings its chunks in ascending order, and TCP has
 * no priorities. So a stream that would delay an urgent chunk must stop. All lists of chunks ascend.
 */
import type { FetchPriority } from '@quarry/content';
import { mayRun, PRIORITIES } from './priority-gate.ts';
import type { PriorityGate } from './priority-gate.ts';

/** A reader returns for its next chunk within this time. Meanwhile no other reader stops its stream. */
export const RETURN_MS = 50;

/** The chunks that the fetches of each priority lack. */
export interface SegmentLack extends Readonly<Record<FetchPriority, readonly number[]>> {
  /** Urgent chunks that the cache cannot keep. */
  readonly uncached: readonly number[];
}

export interface StreamState {
  /** The chunks that the stream has yet to bring. */
  readonly left: readonly number[];
  /** The number of chunks that it brings in less time than a new stream needs to begin. */
  readonly soonCount: number;
  /** The urgent chunks for which it was opened. */
  readonly urgent: readonly number[];
  /** When a reader last waited for it. Undefined: never. */
  readonly waitedAtMs: number | undefined;
  readonly isInMemory: boolean;
  /** Other hosts relay a whole stream, so it goes on for the priorities of fetches that it has served already. */
  readonly relayedFor: readonly FetchPriority[];
}

export interface StreamRequest {
  /** What a new stream requests. Empty: the segment is not needed, or it is paused. */
  readonly chunks: readonly number[];
  /** The first of `chunks`, for which a reader waits. */
  readonly urgent: readonly number[];
  readonly isInMemory: boolean;
  /** Whether the running stream goes on. */
  readonly keepsStream: boolean;
}

type Moment = Pick<PriorityGate, 'lowest' | 'isUrgentWaiting' | 'nowMs'>;

export function decideRequest(lack: SegmentLack, stream: StreamState | undefined, gate: Moment): StreamRequest {
  const isInMemory = lack.uncached.length > 0;
  const urgent = isInMemory ? lack.uncached : lack.urgent;
  const last = urgent.at(-1);
  if (last !== undefined) {
    const ahead = isInMemory ? [] : lack.readAhead.filter((chunk) => chunk > last);
    const keepsStream = stream?.isInMemory === isInMemory && bringsNext(stream, urgent);
    return { chunks: [...urgent, ...ahead], urgent, isInMemory, keepsStream };
  }
  const chunks = union(PRIORITIES.filter((priority) => mayRun(priority, gate)).map((priority) => lack[priority]));
  return { chunks, urgent, isInMemory, keepsStream: stream !== undefined && goesOn(stream, lack, gate) };
}

/** Whether a new stream would not bring these urgent chunks sooner, or would only delay earlier ones. */
function bringsNext({ left, soonCount, urgent: opened }: StreamState, urgent: readonly number[]): boolean {
  const isUrgent = new Set(urgent);
  const coming = left.filter((chunk) => isUrgent.has(chunk));
  if (coming.length === left.length || overlap(coming, opened)) return true;
  const othersBefore = left.indexOf(urgent.at(-1) ?? -1) + 1 - coming.length;
  return coming.length === urgent.length && othersBefore <= soonCount;
}

/** Whether a stream goes on although no reader waits for its segment. */
function goesOn({ left, waitedAtMs, isInMemory, relayedFor }: StreamState, lack: SegmentLack, gate: Moment): boolean {
  if (isInMemory) return false;
  if (left.length === 0 || relayedFor.some((priority) => mayRun(priority, gate))) return true;
  // A reader that goes through the segment in order needs this stream again, also while its priority is paused.
  const isFollowed = waitedAtMs !== undefined && (!gate.isUrgentWaiting || gate.nowMs < waitedAtMs + RETURN_MS);
  return PRIORITIES.some((priority) => (isFollowed || mayRun(priority, gate)) && overlap(left, lack[priority]));
}

function overlap(chunks: readonly number[], others: readonly number[]): boolean {
  return chunks.some((chunk) => others.includes(chunk));
}

function union(lists: readonly (readonly number[])[]): readonly number[] {
  const filled = lists.filter((list) => list.length > 0);
  return filled.length > 1 ? [...new Set(filled.flat())].sort((a, b) => a - b) : (filled[0] ?? []);
}
