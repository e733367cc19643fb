/** Warns about unshelves that should have been fast and were not, if no other check explains them. */
import { isSuccess } from '@quarry/content';
import type { HistoryEntry, SlowUnshelve } from '@quarry/download/history';
import { counted } from '@quarry/runtime';
import type { Finding } from './finding.ts';

/**
 * The causes that are not faults: nothing promised a fast unshelve, or nothing needs a repair. `QuarrySlowUnshelves`
 * and the dashboard exclude the same list.
 */
export const EXPECTED_CAUSES: readonly string[] = [
  'not-cached',
  'snapshot',
  'base-image',
  'turned-off',
  'nova-settings',
  'nova-token',
];
/** Other checks detect both these faults and their repair, which a past unshelve cannot. */
const CHECKED_CAUSES = ['writer', 'instances-path', 'nova-url', 'nova-certificate', 'nova-rejects', 'seeder-down'];
const WARNING_MS = 3_600_000;

/**
 * Returns a warning for each cause in the last hour and since the last fast unshelve, except for the `persistent`
 * causes, which have their own. `entries` must be sorted oldest first.
 */
export function checkRecentUnshelves(
  entries: readonly Pick<HistoryEntry, 'via' | 'result' | 'beganAtMs' | 'durationMs' | 'slowUnshelve'>[],
  persistent: readonly SlowUnshelve[],
  wallMs: number,
): Finding[] {
  const skipped = [...EXPECTED_CAUSES, ...CHECKED_CAUSES, ...persistent.map(({ cause }) => cause)];
  const recent = entries.filter(
    (entry) => isSuccess(entry) && wallMs - entry.beganAtMs - entry.durationMs < WARNING_MS,
  );
  const slow = recent
    .slice(recent.findLastIndex(({ via, slowUnshelve }) => via === 'unshelve' && !slowUnshelve) + 1)
    .flatMap(({ slowUnshelve }) => (slowUnshelve && !skipped.includes(slowUnshelve.cause) ? slowUnshelve : []));
  return [...Map.groupBy(slow, ({ cause }) => cause)].map(([cause, same]) => ({
    check: 'recent unshelves',
    level: 'warning',
    message: `${counted(same.length, 'unshelve')} in the last hour should have been fast: ${same.at(-1)?.reason}`,
    advice: `${same.at(-1)?.fix} The next fast unshelve clears this warning.`,
    cause,
  }));
}
