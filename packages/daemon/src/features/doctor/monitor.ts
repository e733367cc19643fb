/** Stores the latest result of each check, and runs a check again when its result is too old for the caller. */
import type { Finding } from '@quarry/summaries';
import type { Abortable, Clock } from '@quarry/runtime';
import { runCheck } from './examine.ts';
import type { BoundCheck } from './examine.ts';

/** `ageMs` is the time since the check last began, or Infinity if it has never run. */
export type IsDue = (name: string, last: { readonly ageMs: number; readonly hasProblem: boolean }) => boolean;

export interface Monitor {
  /** Runs the checks that are due, and resolves once each has a result that is newer than this call. */
  refresh(isDue: IsDue): Promise<void>;
  findings(): readonly Finding[];
  isRunning(): boolean;
}

/** `createChecks` takes a snapshot of the daemon's state, so it is called only if a check is due. */
export function createMonitor(
  clock: Clock,
  createChecks: () => ReadonlyMap<string, BoundCheck>,
  closing: Abortable,
): Monitor {
  const results = new Map<string, { readonly atMs: number; readonly findings: readonly Finding[] }>(
    createChecks()
      .keys()
      .map((name) => [name, { atMs: -Infinity, findings: [] }]),
  );
  const running = new Map<string, Promise<void>>();
  /** Includes checks that have timed out. They are not run again, because each run would tie up a thread on a hung disk. */
  const unsettled = new Set<string>();
  const run = async (name: string, check: BoundCheck): Promise<void> => {
    const atMs = clock.now();
    results.set(name, { atMs, findings: results.get(name)?.findings ?? [] });
    const tracked: BoundCheck = (options) => {
      unsettled.add(name);
      return check(options).finally(() => unsettled.delete(name));
    };
    results.set(name, { atMs, findings: await runCheck(clock, name, tracked, closing) });
  };
  return {
    async refresh(isDue) {
      const nowMs = clock.now();
      const due = [...results].filter(([name, { atMs, findings }]) =>
        isDue(name, { ageMs: nowMs - atMs, hasProblem: findings.some(({ level }) => level !== 'ok') }),
      );
      let checks: ReadonlyMap<string, BoundCheck> | undefined;
      const update = async (name: string): Promise<void> => {
        await running.get(name); // it may have begun before the change that the caller wants to see
        checks ??= createChecks();
        const check = checks.get(name);
        if (check && !running.has(name) && !unsettled.has(name))
          running.set(
            name,
            run(name, check).finally(() => running.delete(name)),
          );
        await running.get(name);
      };
      await Promise.all(due.map(([name]) => update(name)));
    },
    isRunning: () => running.size > 0,
    findings: () => [...results.values()].flatMap(({ findings }) => findings),
  };
}
