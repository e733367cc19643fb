/**
 * Decides whether to read through unneeded bytes on an open origin request or to send a new range request. A request
 * costs Glance 18 ms with the file store, and several seconds with Cinder, which attaches a volume for each request.
 * This is the ski rental problem: the total latency of all requests must not exceed the time saved by the bytes they
 * skip, plus `LATENCY_ALLOWANCE_MS`.
 */
import type { ImageRange } from '@quarry/image';
import { stateDefaults } from '../states.ts';

/** The outcome of the origin requests sent so far for one image. */
export interface RequestHistory {
  /** Whether the origin supports range requests. Undefined until the first range request. */
  readonly hasRanges: boolean | undefined;
  /** Total time to first byte, summed over all requests. */
  readonly waitedMs: number;
  /** The byte range received so far for each request that the origin responded to. */
  readonly received: readonly ImageRange[];
}

const LATENCY_ALLOWANCE_MS = 1000;
/**
 * Minimum distance worth skipping. Closing a request early wastes the data in its connection buffers, which is less
 * than this.
 */
const MIN_JUMP_BYTES = 32 * 2 ** 20;

/**
 * Whether to replace an open request, which has reached byte `receivedTo`, with a new request starting at byte `at`.
 */
export function shouldJump(history: RequestHistory, receivedTo: number, at: number): boolean {
  return history.hasRanges === true && at - receivedTo >= MIN_JUMP_BYTES && canAfford(history, at);
}

/**
 * Chooses the range for a new request. If a later request would exceed the latency budget, the range is extended to
 * cover everything that may still be needed.
 */
export function rangeToRequest(history: RequestHistory, needed: ImageRange, imageBytes: number): ImageRange {
  const { from } = needed;
  if (history.hasRanges === false) return { from, to: imageBytes };
  return { from, to: Math.min(canAfford(history, from) ? needed.to : imageBytes, nextReceived(history, from)) };
}

/**
 * Whether a new request for byte `at` should also cover all missing bytes before it, so that no further request is
 * needed.
 */
export function shouldBeLast(history: RequestHistory, at: number): boolean {
  return history.hasRanges === false || !canAfford(history, at);
}

/**
 * Returns the start of the next range after byte `at` that the origin has already sent, or Infinity if there is none.
 */
export function nextReceived({ received }: RequestHistory, at: number): number {
  return received.reduce((next, { from }) => (from > at ? Math.min(next, from) : next), Infinity);
}

function canAfford(history: RequestHistory, at: number): boolean {
  const { waitedMs, received } = history;
  const reachedBytes = received.reduce((end, { to }) => Math.max(end, to), at);
  const receivedBytes = received.reduce((sum, { from, to }) => sum + to - from, 0);
  const savedMs = (1000 * (reachedBytes - receivedBytes)) / stateDefaults.assumedBytesPerSecond;
  const nextMs = waitedMs / Math.max(1, received.length);
  return waitedMs + nextMs <= LATENCY_ALLOWANCE_MS + savedMs;
}
