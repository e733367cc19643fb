import type { Clock } from './clock.ts';
import { abortable } from './concurrency.ts';
import type { AbortOptions } from './concurrency.ts';
import { TurnQueue } from './turn-queue.ts';
import type { TurnOptions } from './turn-queue.ts';

/**
 * Limits the combined throughput of several flows. Callers are served in order, one slice at a time, so they share the
 * rate. Unlike a token bucket, it does not accumulate credit while idle, but it does compensate for late timers. The
 * error in either direction is less than one slice.
 */
export interface RateLimit {
  /**
   * Returns how many of `bytes` to request in one `take`, or all of them if there is no limit. Small slices give a
   * smoother rate, while large ones use less CPU time.
   */
  slice(bytes: number): number;
  /**
   * Resolves when `bytes` can be transferred, or returns undefined if they can be transferred immediately. On abort,
   * rejects with the signal's reason and consumes no budget. Waiting callers are ordered by `TurnQueue`.
   */
  take(bytes: number, options?: AbortOptions & TurnOptions): Promise<void> | undefined;
  /**
   * Consumes `bytes` only if they can be transferred immediately and no caller is waiting. Returns whether it
   * succeeded.
   */
  tryTake(bytes: number): boolean;
  /** Changes the rate, including for callers that are already waiting. `Infinity` removes the limit. */
  setRate(bytesPerSecond: number): void;
  readonly bytesPerSecond: number;
}

/** One slice holds this many milliseconds of data at the current rate. */
const SLICE_MS = 10;
/** Below this size, the per-slice overhead costs more than transferring the data. */
const MIN_SLICE_BYTES = 4 * 1024;
/**
 * If the limiter is unused for less than this time, the budget that accrued is kept, because the gap is probably due to
 * late timers or a busy host.
 */
const CATCH_UP_MS = 100;
/** The budget is capped at this many milliseconds of data, which limits the burst after a delay. */
const MAX_SURPLUS_MS = 250;

interface Taker extends TurnOptions {
  readonly bytes: number;
  readonly admit: () => void;
}

export function createRateLimit(clock: Clock, bytesPerSecond: number): RateLimit {
  let rate = checked(bytesPerSecond);
  /** The available budget in bytes, as of `atMs`. */
  let allowed = 0;
  let atMs = clock.now();
  let usedAtMs = -Infinity;
  let cancelTimer = (): void => {};
  const queue = new TurnQueue<Taker>();

  const firstBytes = (): number => {
    for (const { bytes } of queue) return bytes;
    return 0;
  };
  const settle = (): void => {
    const nowMs = clock.now();
    const sinceMs = nowMs - atMs;
    atMs = nowMs;
    if (rate === Infinity) return;
    if (queue.size === 0 && nowMs - usedAtMs > CATCH_UP_MS) allowed = 0;
    else allowed = Math.min(allowed + (sinceMs * rate) / 1000, firstBytes() + (MAX_SURPLUS_MS * rate) / 1000);
  };
  const admitWaiting = (): void => {
    settle();
    cancelTimer();
    for (const taker of queue) {
      if (rate !== Infinity && allowed < taker.bytes) {
        // Wait at least 0.01 ms, because rounding errors can make the timer fire when the budget is a fraction of a
        // byte short.
        cancelTimer = clock.after(Math.max(0.01, ((taker.bytes - allowed) * 1000) / rate), admitWaiting);
        return;
      }
      queue.noteTurn(taker, taker.bytes);
      queue.delete(taker);
      if (rate !== Infinity) allowed -= taker.bytes;
      usedAtMs = atMs;
      taker.admit();
    }
  };
  const tryTake = (bytes: number): boolean => {
    checkAmount('bytes', bytes);
    if (rate === Infinity) return true;
    settle();
    if (queue.size > 0 || allowed < bytes) return false;
    allowed -= bytes;
    usedAtMs = atMs;
    return true;
  };
  return {
    tryTake,
    slice(bytes) {
      if (rate === Infinity) return bytes;
      const most = Math.max(MIN_SLICE_BYTES, Math.floor((rate * SLICE_MS) / 1000));
      return Math.min(bytes, most);
    },
    take(bytes, { signal, isUrgent = false, owner } = {}) {
      if (signal?.aborted) return Promise.reject(signal.reason);
      if (tryTake(bytes)) return undefined;
      return abortable(signal, (admit) => {
        const taker: Taker = { bytes, isUrgent, owner, admit };
        queue.add(taker);
        if (queue.size === 1 || isUrgent) admitWaiting();
        return () => {
          queue.delete(taker);
          admitWaiting();
        };
      });
    },
    setRate(next) {
      settle();
      rate = checked(next);
      allowed = rate === Infinity ? 0 : Math.min(allowed, (MAX_SURPLUS_MS * rate) / 1000);
      admitWaiting();
    },
    get bytesPerSecond() {
      return rate;
    },
  };
}

function checked(bytesPerSecond: number): number {
  if (!(bytesPerSecond > 0)) throw new TypeError(`the rate must be greater than 0, not ${bytesPerSecond}`);
  return bytesPerSecond;
}

/**
 * A token bucket that uses no timers. `take` can overdraw the bucket, and then returns how long the caller must wait.
 */
export interface TokenBucket {
  /** Takes `tokens` at `nowMs`, and returns the milliseconds to wait, or 0. An overdraft also delays later callers. */
  take(nowMs: number, tokens: number): number;
  /** Takes `tokens` only if they are available at `nowMs`. Returns whether it succeeded. */
  tryTake(nowMs: number, tokens: number): boolean;
  /** Puts back tokens that were taken. */
  refund(tokens: number): void;
}

/** `burst` is the bucket's capacity. The bucket starts full. */
export function createTokenBucket(options: {
  readonly tokensPerSecond: number;
  readonly burst: number;
  readonly nowMs: number;
}): TokenBucket {
  const rate = checked(options.tokensPerSecond);
  let level = checkAmount('burst', options.burst);
  let at = options.nowMs;
  const take = (nowMs: number, tokens: number): number => {
    checkAmount('tokens', tokens);
    if (rate === Infinity) return 0;
    if (nowMs > at) level = Math.min(options.burst, level + ((nowMs - at) * rate) / 1000);
    at = Math.max(at, nowMs);
    level -= tokens;
    return level >= 0 ? 0 : (-level / rate) * 1000;
  };
  return {
    take,
    tryTake(nowMs, tokens) {
      if (take(nowMs, tokens) === 0) return true;
      level += tokens;
      return false;
    },
    refund: (tokens) => void (level = Math.min(options.burst, level + tokens)),
  };
}

function checkAmount(name: string, amount: number): number {
  if (!(amount >= 0)) throw new TypeError(`${name} must be 0 or more, not ${amount}`); // NaN would corrupt the bucket
  return amount;
}
