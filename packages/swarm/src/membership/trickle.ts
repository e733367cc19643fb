import type { Random } from '@quarry/runtime';
import type { Scope } from '../scope.ts';

export interface TrickleBounds {
  readonly minMs: number;
  readonly maxMs: number;
  /** Factor by which the interval grows while there is no news. Default: 2. */
  readonly growth?: number;
}

/**
 * Decides when to repeat an announcement: soon while there is news, and less and less often otherwise. The timer of RFC
 * 6206 (Trickle). It does not count announcements of others, because each node announces different things. Pure: time
 * and random numbers are passed in.
 */
export interface Trickle {
  readonly nextMs: number;
  /** The announcement was sent. Sets the next time. */
  sent(): void;
  /**
   * The announcement has changed, or a new node has missed it. Returns to the shortest interval. Further news during
   * that interval does not delay the next announcement.
   */
  news(nowMs: number): void;
  /** Latest time of the third announcement from now. An announcement is valid until then, because two may get lost. */
  readonly validUntilMs: number;
}

export function createTrickle(random: Random, bounds: () => TrickleBounds, nowMs: number): Trickle {
  let intervalMs = bounds().minMs;
  let endMs = nowMs + intervalMs;
  let hasNews = false;
  // Always in the second half, because a new node is ready to receive by then.
  const timeInInterval = (): number => endMs - (intervalMs * random.next()) / 2;
  let nextMs = timeInInterval();
  const after = (ms: number): number => {
    const { minMs, maxMs, growth = 2 } = bounds();
    return Math.max(minMs, Math.min(maxMs, growth * ms));
  };
  const begin = (startMs: number, lengthMs: number): void => {
    intervalMs = lengthMs;
    endMs = startMs + lengthMs;
    hasNews = false;
    nextMs = timeInInterval();
  };
  return {
    get nextMs() {
      return nextMs;
    },
    sent: () => begin(endMs, hasNews ? bounds().minMs : after(intervalMs)),
    news(now) {
      const { minMs } = bounds();
      if (intervalMs > minMs) begin(now, minMs);
      hasNews = true;
    },
    get validUntilMs() {
      const second = after(intervalMs);
      return endMs + second + after(second);
    },
  };
}

/** Calls `send` at the times of a Trickle until the scope closes. */
export interface Repeater {
  news(): void;
  /** Time in milliseconds for which an announcement is valid. */
  readonly validForMs: number;
}

export function repeatLessOften({ clock, random }: Scope, bounds: () => TrickleBounds, send: () => void): Repeater {
  const trickle = createTrickle(random, bounds, clock.now());
  let cancel = (): void => {};
  const wait = (): void => {
    cancel = clock.after(Math.max(0, trickle.nextMs - clock.now()), () => {
      trickle.sent();
      wait();
      send();
    });
  };
  wait();
  return {
    news() {
      const before = trickle.nextMs;
      trickle.news(clock.now());
      if (trickle.nextMs === before) return;
      cancel();
      wait();
    },
    get validForMs() {
      return trickle.validUntilMs - clock.now();
    },
  };
}
