/** Tracks a seeder's progress from its responses while a host waits for a signature. */
import type { SignAnswer } from './sign-messages.ts';

export interface SeederProgress {
  readonly answer: SignAnswer | undefined;
  readonly answeredAtMs: number;
  /** When the seeder last made progress, or when the wait started. */
  readonly movedAtMs: number;
  /**
   * The lowest `aheadBytes` since the seeder started waiting for the Glance store. The minimum is used because the
   * estimate changes with each retry.
   */
  readonly minAheadBytes: number;
  /** Total time that the seeder has been working. `bytesPerSecond` is its peak throughput between two responses. */
  readonly workedMs: number;
  readonly bytesPerSecond: number;
}

/** Minimum sampling interval. `workedBytes` grows in steps, so a shorter interval would overestimate the throughput. */
const MIN_SAMPLE_MS = 1000;

export function firstProgress(nowMs: number): SeederProgress {
  return {
    answer: undefined,
    answeredAtMs: nowMs,
    movedAtMs: nowMs,
    minAheadBytes: Infinity,
    workedMs: 0,
    bytesPerSecond: 0,
  };
}

export function nextProgress(before: SeederProgress, answer: SignAnswer, nowMs: number): SeederProgress {
  const movedAtMs = hasMoved(before, answer) ? nowMs : before.movedAtMs;
  const minAheadBytes = answer.awaitsStore ? Math.min(before.minAheadBytes, answer.aheadBytes ?? Infinity) : Infinity;
  const next = { ...before, answer, answeredAtMs: nowMs, movedAtMs, minAheadBytes };
  const bytes = answer.workedBytes - (before.answer ?? answer).workedBytes;
  if (bytes <= 0 || answer.aheadBytes === undefined) return next;
  const elapsedMs = nowMs - before.answeredAtMs;
  const bytesPerSecond = Math.max(before.bytesPerSecond, (1000 * bytes) / Math.max(MIN_SAMPLE_MS, elapsedMs));
  return { ...next, workedMs: before.workedMs + elapsedMs, bytesPerSecond };
}

/** Whether the seeder has made progress. While it waits for the Glance store, work on other images does not count. */
function hasMoved({ answer: before, minAheadBytes }: SeederProgress, answer: SignAnswer): boolean {
  if (!before) return true;
  if (!answer.awaitsStore) return answer.isQueued === true || answer.workedBytes !== before.workedBytes;
  const isNearer = answer.aheadBytes !== undefined && answer.aheadBytes < minAheadBytes;
  return isNearer || (answer.storeBytes ?? 0) > (before.storeBytes ?? 0);
}
