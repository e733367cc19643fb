import { createSemaphore, errorCode } from '@quarry/runtime';
import type { Clock, Logger } from '@quarry/runtime';

/**
 * Batches syncs of written data, flushing after a byte threshold or a delay, whichever comes first. Only one flush runs
 * at a time. Under heavy write load the delay is extended, because each flush costs disk and CPU time. Use
 * `exclusively` for changes that must not overlap a flush.
 */
export interface SyncBatcher {
  /**
   * Reports written bytes that the next flush must include. Set `isAwaited` if a caller is going to wait for them to be
   * synced. Such data is flushed every `busyBytes`, so that disk writes overlap the transfer instead of following it.
   */
  noteWritten(bytes: number, isAwaited?: boolean): void;
  /** Applies backpressure: resolves once the amount of unsynced data is within the limit. */
  awaitSpace(signal?: AbortSignal): Promise<void>;
  /**
   * Syncs everything written before this call. Rejects if the sync fails, or if an earlier background flush lost data
   * and no caller has received that error yet.
   */
  sync(): Promise<void>;
  exclusively<T>(work: () => Promise<T>): Promise<T>;
  /** Performs a final flush and stops the timer. */
  close(): Promise<void>;
  readonly unsyncedBytes: number;
}

export interface SyncBatcherDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  /**
   * Syncs written data, and is never called concurrently. Resolves to an error if data was lost. Rejects if the flush
   * failed but can be retried.
   */
  readonly flush: () => Promise<Error | undefined>;
}

export interface SyncBatcherOptions {
  readonly syncBytes: number;
  readonly syncDelayMs: number;
  readonly busyBytes: number;
  readonly maxSyncDelayMs: number;
  readonly maxUnsyncedBytes: number;
}

/** The retry delay after a failed flush, as a multiple of `syncDelayMs`. */
const RETRY_DELAYS = 10;

export function createSyncBatcher(deps: SyncBatcherDeps, options: SyncBatcherOptions): SyncBatcher {
  const mutex = createSemaphore(1);
  const waiters = new Set<() => void>();
  let unsyncedBytes = 0;
  let writtenBytes = 0;
  /** Bytes reported with `isAwaited` that no flush has started syncing yet. */
  let awaitedBytes = 0;
  let isUnsynced = false;
  let hasPlanned = false;
  let cancelTimer: (() => void) | undefined;
  let unreportedError: Error | undefined;
  let isClosed = false;

  const flush = async (): Promise<void> => {
    cancelTimer?.();
    cancelTimer = undefined;
    hasPlanned = false;
    awaitedBytes = 0;
    const covered = unsyncedBytes;
    isUnsynced = false;
    try {
      unreportedError = (await deps.flush()) ?? unreportedError;
      if (unreportedError)
        deps.logger.error(
          'could not sync packs to disk, so their unsynced data is lost. Check the disk and the system log',
          { error: unreportedError.message },
        );
    } catch (error) {
      schedule(options.syncDelayMs * RETRY_DELAYS);
      throw error;
    } finally {
      unsyncedBytes -= covered;
      for (const wake of waiters) wake();
    }
  };
  const flushInBackground = (): void => {
    mutex.run(flush).catch((error: unknown) => {
      deps.logger.error('could not save packs to disk; retrying', {
        error: errorCode(error) ?? String(error),
      });
    });
  };
  const schedule = (delayMs: number, waitedMs = 0): void => {
    if (isClosed) return;
    isUnsynced = true;
    const writtenBefore = writtenBytes;
    cancelTimer ??= deps.clock.after(delayMs, () => {
      const isBusy = writtenBytes - writtenBefore > options.busyBytes;
      if (!isBusy || waitedMs + 2 * delayMs > options.maxSyncDelayMs) return flushInBackground();
      cancelTimer = undefined;
      schedule(delayMs, waitedMs + delayMs);
    });
  };

  return {
    noteWritten(bytes, isAwaited = false) {
      unsyncedBytes += bytes;
      schedule(options.syncDelayMs);
      writtenBytes += bytes;
      if (isAwaited) awaitedBytes += bytes;
      const isDue = unsyncedBytes >= options.syncBytes || awaitedBytes >= options.busyBytes;
      if (!isDue || hasPlanned) return;
      hasPlanned = true; // the queued flush also covers bytes written before it starts
      flushInBackground();
    },
    async awaitSpace(signal) {
      while (unsyncedBytes > options.maxUnsyncedBytes && !isClosed) {
        await new Promise<void>((resolve, reject) => {
          const leave = (): void => done(() => reject(signal?.reason));
          const wake = (): void => done(resolve);
          const done = (settle: () => void): void => {
            waiters.delete(wake);
            signal?.removeEventListener('abort', leave);
            settle();
          };
          waiters.add(wake);
          signal?.addEventListener('abort', leave, { once: true });
        });
      }
    },
    async sync() {
      await mutex.run(async () => {
        if (isUnsynced) await flush();
        const error = unreportedError;
        unreportedError = undefined;
        if (error) throw error;
      });
    },
    exclusively: (work) => mutex.run(work),
    async close() {
      isClosed = true;
      cancelTimer?.();
      for (const wake of waiters) wake();
      await mutex.run(async () => {
        if (isUnsynced) await flush();
      });
    },
    get unsyncedBytes() {
      return unsyncedBytes;
    },
  };
}
