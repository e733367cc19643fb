import type { Abortable, Clock } from '@quarry/runtime';
import type { Fetcher } from '@quarry/tracker';
import type { LeaveStatus } from '../common/swarm-stats.ts';

export interface DrainOptions {
  /** After this time the drain resolves with `mayLeave` false. */
  readonly timeoutMs: number;
  /** Called after each round. Must not throw. */
  readonly onProgress?: ((status: LeaveStatus) => void) | undefined;
}

/** A seeder may stop when this number of other hosts have each segment that is still needed. */
const MIN_HOLDERS = 3;
const ROUND_MS = 250;

/** Lets a seeder wait until nodes no longer need it. The seeder keeps serving meanwhile. */
export function createSeederDrain({ clock, atRisk }: { readonly clock: Clock; readonly atRisk: Fetcher['atRisk'] }) {
  let status: LeaveStatus | undefined;
  return {
    /** Undefined unless the seeder waits. */
    status: (): LeaveStatus | undefined => status,
    /** Rejects only with the signal's reason. */
    async run({ timeoutMs, onProgress, signal }: DrainOptions & Abortable): Promise<LeaveStatus> {
      const startedMs = clock.now();
      try {
        for (;;) {
          // Without an answer of the tracker the seeder does not know who needs it, so it stays.
          const risk = await atRisk(MIN_HOLDERS, { signal }).catch(() => undefined);
          signal.throwIfAborted();
          status = {
            mayLeave: risk?.segments === 0,
            waitedMs: clock.now() - startedMs,
            unsafeSegments: risk?.segments ?? status?.unsafeSegments ?? 0,
            needers: risk?.needers ?? status?.needers ?? [],
          };
          onProgress?.(status);
          if (status.mayLeave || status.waitedMs >= timeoutMs) return status;
          await clock.sleep(Math.min(ROUND_MS, timeoutMs - status.waitedMs), { signal });
        }
      } finally {
        status = undefined;
      }
    },
  };
}
