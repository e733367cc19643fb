import { abortable } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
import type { Allowance } from './budget-events.ts';

/**
 * Releases bytes at the rate that a lease allows, in the order of the requests. A request waits until all its bytes are
 * available. So in any period no more is released than became available in it, plus the savings and one request. Pure.
 */
export interface LeaseBucket {
  allow(allowance: Pick<Allowance, 'bytesPerSecond' | 'untilMs'>, nowMs: number): void;
  /** `release` returns the id when the bytes are available. */
  take(id: number, bytes: number, nowMs: number): void;
  /** Removes a request. */
  cancel(id: number, nowMs: number): void;
  /** The requests whose bytes are available now. */
  release(nowMs: number): readonly number[];
  wakeAtMs(): number;
  readonly waiting: number;
  /** Number of bytes released so far. */
  readonly releasedBytes: number;
}

/**
 * Maximum savings while no request waits. Large enough to hide the delay of a timer, and too small to be visible on the
 * link. With a delay of half a millisecond per slice of 64 KiB, 6 MB/s became 5.6.
 */
export const BUCKET_BURST_BYTES: number = 64 * 1024;
const BURST_MS = 50;
/** Minimum savings in milliseconds, for fast leases. More becomes available between two ticks of a timer. */
export const BUCKET_LATE_MS: number = 5;

export function createLeaseBucket(nowMs: number): LeaseBucket {
  const queue: { readonly id: number; readonly bytes: number }[] = [];
  let [rate, untilMs, level, at, releasedBytes] = [0, 0, 0, nowMs, 0];
  const burst = (): number => {
    const spare = Math.max(Math.min(BUCKET_BURST_BYTES, (rate * BURST_MS) / 1000), (rate * BUCKET_LATE_MS) / 1000);
    return spare + (queue[0]?.bytes ?? 0);
  };
  const settle = (now: number): void => {
    const toMs = Math.min(now, untilMs);
    const most = burst();
    if (toMs > at && rate > 0) level = rate === Infinity ? most : Math.min(most, level + ((toMs - at) * rate) / 1000);
    at = Math.max(at, now);
  };
  return {
    allow(allowance, now) {
      settle(now);
      rate = allowance.bytesPerSecond;
      ({ untilMs } = allowance);
    },
    take(id, bytes, now) {
      settle(now);
      queue.push({ id, bytes });
    },
    cancel(id, now) {
      settle(now);
      const index = queue.findIndex((one) => one.id === id);
      if (index >= 0) queue.splice(index, 1);
      level = Math.min(level, burst());
    },
    release(now) {
      settle(now);
      const released: number[] = [];
      if (rate === 0 || now >= untilMs) return released;
      for (let head = queue[0]; head && (rate === Infinity || level >= head.bytes - 1e-3); head = queue[0]) {
        queue.shift();
        level = Math.max(0, level - head.bytes);
        releasedBytes += head.bytes;
        released.push(head.id);
      }
      return released;
    },
    wakeAtMs() {
      const head = queue[0];
      if (!head || rate === 0) return Infinity;
      const wakeMs = rate === Infinity ? at : at + (Math.max(0, head.bytes - level) / rate) * 1000;
      return wakeMs < untilMs ? wakeMs : Infinity;
    },
    get waiting() {
      return queue.length;
    },
    get releasedBytes() {
      return releasedBytes;
    },
  };
}

/** Callers that wait for bytes of a bucket. */
export interface ByteTakers extends Pick<LeaseBucket, 'waiting' | 'releasedBytes'> {
  allow(allowance: Pick<Allowance, 'bytesPerSecond' | 'untilMs'>): void;
  /** Resolves when the bytes are available, and calls `onWait` every second. Rejects with the signal's reason. */
  take(bytes: number, waiting: { readonly signal: AbortSignal; readonly onWait?: () => void }): Promise<void>;
  /** Resumes the callers whose bytes are available. Call it at `wakeAtMs`. */
  release(): void;
  wakeAtMs(): number;
  /** How much a sender should take at once. Each slice costs CPU time, so fast leases have larger ones. */
  readonly sliceBytes: number;
}

const WAIT_REPORT_MS = 1000;
const MIN_SLICE_BYTES = 64 * 1024;
const SLICE_MS = 10;

export function createByteTakers(clock: Clock): ByteTakers {
  const bucket = createLeaseBucket(clock.now());
  const takers = new Map<number, () => void>();
  let last = 0;
  let sliceBytes = MIN_SLICE_BYTES;
  const release = (): void => {
    for (const id of bucket.release(clock.now())) {
      const resolve = takers.get(id);
      takers.delete(id);
      resolve?.();
    }
  };
  return {
    release,
    allow(allowance) {
      bucket.allow(allowance, clock.now());
      sliceBytes = Math.max(MIN_SLICE_BYTES, Math.floor((allowance.bytesPerSecond * SLICE_MS) / 1000));
      release();
    },
    get sliceBytes() {
      return sliceBytes;
    },
    take(bytes, { signal, onWait }) {
      signal.throwIfAborted();
      const id = (last += 1);
      let cancelReport = (): void => {};
      const reportLater = (): void => {
        cancelReport = clock.after(WAIT_REPORT_MS, () => {
          onWait?.();
          reportLater();
        });
      };
      if (onWait) reportLater();
      bucket.take(id, bytes, clock.now());
      return abortable(signal, (resolve) => {
        takers.set(id, () => {
          cancelReport();
          resolve();
        });
        return () => {
          takers.delete(id);
          bucket.cancel(id, clock.now());
          cancelReport();
        };
      });
    },
    wakeAtMs: () => bucket.wakeAtMs(),
    get waiting() {
      return bucket.waiting;
    },
    get releasedBytes() {
      return bucket.releasedBytes;
    },
  };
}
