import type { Clock } from './clock.ts';
import { abortable } from './concurrency.ts';
import type { AbortOptions } from './concurrency.ts';
import { TurnQueue } from './turn-queue.ts';
import type { TurnOptions } from './turn-queue.ts';

/**
 * Limits the sum of several flows to a rate. Callers are served in order, one slice after the other, and so share the
 * rate. Unlike a token bucket it does not save unused capacity during a pause, but it compensates for late timers. Both
 * errors are smaller than one slice.
 */
export interface RateLimit {
  /**
   * Returns how much of `bytes` to take at once. Small slices are smooth, large ones need less CPU time. Without a
   * limit: all.
   */
  slice(bytes: number): number;
  /**
   * Resolves when `bytes` may pass. Returns undefined if they may pass now. Rejects with the signal's reason, and takes
   * nothing then. `TurnQueue` orders the callers that wait.
   */
  take(bytes: number, options?: AbortOptions & TurnOptions): Promise<void> | undefined;
  /** Takes `bytes` only if they may pass now, and no caller waits. Returns whether it did. */
  tryTake(bytes: number): boolean;
  /** Also changes the rate for waiting callers. `Infinity` removes the limit. */
  setRate(bytesPerSecond: number): void;
  readonly bytesPerSecond: number;
}

/** Duration of a slice. */
const SLICE_MS = 10;
/** Smaller slices cost more than their data. */
const MIN_SLICE_BYTES = 4 * 1024;
/** A caller that returns within this time was only late because of timers or a busy host, so the time counts for it. */
const CATCH_UP_MS = 100;
/** Maximum delay that is compensated at once. */
const MAX_SURPLUS_MS = 250;

interface Taker extends TurnOptions {
  readonly bytes: number;
  readonly admit: () => void;
}

export function createRateLimit(clock: Clock, bytesPerSecond: number): RateLimit {
  let rate = checked(bytesPerSecond);
  /** Bytes that may pass at `atMs`. */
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
        // At least 0.01 ms, because rounding errors could make the timer end when a fraction of a byte is missing.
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
  if (!(bytesPerSecond > 0)) throw new TypeError(`a rate must be above 0, not ${bytesPerSecond}`);
  return bytesPerSecond;
}

/** A rate limit as a calculation. `take` may go below zero, and then returns how long the caller must wait. */
export interface TokenBucket {
  /** Takes `tokens` at `nowMs`. Returns the milliseconds to wait; 0: none. Later callers wait longer. */
  take(nowMs: number, tokens: number): number;
  /** Takes `tokens` only if they are available at `nowMs`. Returns whether it did. */
  tryTake(nowMs: number, tokens: number): boolean;
  /** Returns tokens that were taken. */
  refund(tokens: number): void;
}

/** `burst`: maximum number of unused tokens. The bucket starts full. */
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
  if (!(amount >= 0)) throw new TypeError(`${name} must be 0 or more, not ${amount}`); // NaN would remain in the level
  return amount;
}
