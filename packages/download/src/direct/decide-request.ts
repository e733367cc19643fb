/**
 * Decides whether a host reads through bytes that it does not need, or sends another request. A request costs Glance
 * 18 ms on files, and seconds on Cinder, which attaches a volume for it. So all requests together may take only as long
 * as the bytes that they skip would have taken, plus `SPARE_MS`. This is the rule of the ski rental problem.
 */
import type { ImageRange } from '@quarry/image';
import { stateDefaults } from '../states.ts';

/** The results of the requests for one image so far. */
export interface RequestHistory {
  /** Whether the origin can begin in the middle. Undefined before the first request for a range. */
  readonly hasRanges: boolean | undefined;
  /** Total time that the origin took to begin its answers. */
  readonly waitedMs: number;
  /** The part of each answered request that has arrived. */
  readonly received: readonly ImageRange[];
}

const SPARE_MS = 1000;
/** A request that is closed early loses the bytes in the buffers of its connection. They are fewer than this. */
const MIN_JUMP_BYTES = 32 * 2 ** 20;

/** Whether a new request for byte `at` should replace an open one, which has reached byte `receivedTo`. */
export function shouldJump(history: RequestHistory, receivedTo: number, at: number): boolean {
  return history.hasRanges === true && at - receivedTo >= MIN_JUMP_BYTES && canAfford(history, at);
}

/** The range of a new request. If a further one would cost too much, it covers all that may be needed later. */
export function rangeToRequest(history: RequestHistory, needed: ImageRange, imageBytes: number): ImageRange {
  const { from } = needed;
  if (history.hasRanges === false) return { from, to: imageBytes };
  return { from, to: Math.min(canAfford(history, from) ? needed.to : imageBytes, nextReceived(history, from)) };
}

/** Whether a new request for byte `at` should also bring all missing bytes before it, so that it is the last one. */
export function shouldBeLast(history: RequestHistory, at: number): boolean {
  return history.hasRanges === false || !canAfford(history, at);
}

/** The start of the next range after byte `at` that the origin has sent already. Infinity if there is none. */
export function nextReceived({ received }: RequestHistory, at: number): number {
  return received.reduce((next, { from }) => (from > at ? Math.min(next, from) : next), Infinity);
}

function canAfford(history: RequestHistory, at: number): boolean {
  const { waitedMs, received } = history;
  const reachedBytes = received.reduce((end, { to }) => Math.max(end, to), at);
  const receivedBytes = received.reduce((sum, { from, to }) => sum + to - from, 0);
  const savedMs = (1000 * (reachedBytes - receivedBytes)) / stateDefaults.assumedBytesPerSecond;
  const nextMs = waitedMs / Math.max(1, received.length);
  return waitedMs + nextMs <= SPARE_MS + savedMs;
}
