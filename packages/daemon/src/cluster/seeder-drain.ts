import type { Abortable, Clock } from '@quarry/runtime';
import type { Fetcher } from '@quarry/tracker';
import type { LeaveStatus } from '../common/swarm-stats.ts';

export interface DrainOptions {
  /** After this timeout, the drain resolves with `mayLeave` set to false. */
  readonly timeoutMs: number;
  /** Called after each progress check. Must not throw. */
  readonly onProgress?: ((status: LeaveStatus) => void) | undefined;
}

/** A seeder can stop once every segment that is still needed is held by this many other hosts. */
const MIN_HOLDERS = 3;
const ROUND_MS = 250;

/** Delays a seeder's shutdown until no node depends on it. The seeder continues to serve in the meantime. */
export function createSeederDrain({ clock, atRisk }: { readonly clock: Clock; readonly atRisk: Fetcher['atRisk'] }) {
  let status: LeaveStatus | undefined;
  return {
    /** The drain's progress, or undefined if the seeder is not draining. */
    status: (): LeaveStatus | undefined => status,
    /** Rejects only if the signal is aborted, with the signal's reason. */
    async run({ timeoutMs, onProgress, signal }: DrainOptions & Abortable): Promise<LeaveStatus> {
      const startedMs = clock.now();
      try {
        for (;;) {
          // If the tracker does not respond, the seeder cannot tell which nodes depend on it, so it keeps waiting.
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
