/**
 * Warns about persistent causes of slow unshelves. Some problems can be detected only during an unshelve, because the
 * daemon has no Keystone token of its own. The warnings are derived entirely from the download history, so they survive
 * a restart.
 */
import { isSuccess } from '@quarry/content';
import type { HistoryEntry, SlowUnshelve } from '@quarry/download/history';
import type { AbortOptions } from '@quarry/runtime';
import type { NovaApi } from '../nova-api.ts';
import type { DiskWriter } from '../writer/disk-writer.ts';
import { describeSetup } from '../slow/causes.ts';
import type { Finding } from './finding.ts';

type Ended = Pick<HistoryEntry, 'via' | 'result' | 'beganAtMs' | 'slowUnshelve'>;

/**
 * A warning expires after this time, because a host with no further unshelves cannot notice that the cause was fixed
 * elsewhere.
 */
const WARNING_MS = 24 * 3_600_000;

/**
 * Returns the latest slow unshelve for each persistent cause, considering only those since the last prepared disk.
 * `entries` must be sorted oldest first.
 */
export function findPersistentCauses(entries: readonly Ended[], wallMs: number): SlowUnshelve[] {
  const recent = entries.filter((entry) => isSuccess(entry) && wallMs - entry.beganAtMs < WARNING_MS);
  const suspects = recent
    .slice(recent.findLastIndex(({ via }) => via === 'unshelve') + 1)
    .flatMap(({ slowUnshelve }) => (slowUnshelve?.warns ? slowUnshelve : []));
  return [...Map.groupBy(suspects, ({ cause }) => cause).values()].flatMap((ofCause) => {
    const isRepeated = new Set(ofCause.flatMap(({ dedupScope }) => dedupScope ?? [])).size > 1;
    return ofCause.findLast(({ warns }) => isRepeated || warns === 'at-once') ?? [];
  });
}

/**
 * Turns persistent causes into warnings for `quarry doctor` and `quarry status`. A cause is dropped if this host's
 * settings have changed since it was recorded.
 */
export async function checkPersistentCauses(
  { writer, nova }: { readonly writer: Pick<DiskWriter, 'status'>; readonly nova: Pick<NovaApi, 'url'> },
  causes: readonly SlowUnshelve[],
  options: AbortOptions,
): Promise<readonly Finding[]> {
  if (causes.length === 0) return [];
  const status = await writer.status(options).catch(() => undefined); // `checkBaseFiles` reports the error
  return causes
    .filter(({ setup }) => setup === undefined || !status || setup === describeSetup(nova, status))
    .map(({ cause, reason, fix }) => ({
      check: 'slow unshelves',
      level: 'warning',
      message: `unshelves on this host are slow: ${reason}`,
      advice: `${fix} The next fast unshelve clears this warning.`,
      cause,
      slowsUnshelves: true,
    }));
}
