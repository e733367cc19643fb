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
}

export function firstProgress(nowMs: number): SeederProgress {
  return { answer: undefined, answeredAtMs: nowMs, movedAtMs: nowMs, minAheadBytes: Infinity };
}

export function nextProgress(before: SeederProgress, answer: SignAnswer, nowMs: number): SeederProgress {
  const movedAtMs = hasMoved(before, answer) ? nowMs : before.movedAtMs;
  const minAheadBytes = answer.awaitsStore ? Math.min(before.minAheadBytes, answer.aheadBytes ?? Infinity) : Infinity;
  return { answer, answeredAtMs: nowMs, movedAtMs, minAheadBytes };
}

/** Whether the seeder has made progress. While it waits for the Glance store, work on other images does not count. */
function hasMoved({ answer: before, minAheadBytes }: SeederProgress, answer: SignAnswer): boolean {
  if (!before) return true;
  if (!answer.awaitsStore) return answer.isQueued === true || answer.workedBytes !== before.workedBytes;
  const isNearer = answer.aheadBytes !== undefined && answer.aheadBytes < minAheadBytes;
  return isNearer || (answer.storeBytes ?? 0) > (before.storeBytes ?? 0);
}
