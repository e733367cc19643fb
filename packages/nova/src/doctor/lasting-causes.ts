/**
 * Some faults show only in an unshelve, because the daemon has no token of its own. The records of downloads are the
 * only state of these warnings, so they outlast a restart.
 */
import { isSuccess } from '@quarry/content';
import type { DownloadRecord, SlowUnshelve } from '@quarry/download/records';
import type { AbortOptions } from '@quarry/runtime';
import type { NovaApi } from '../nova-api.ts';
import type { DiskWriter } from '../writer/disk-writer.ts';
import { describeSetup } from '../slow/causes.ts';
import type { Finding } from './finding.ts';

type Ended = Pick<DownloadRecord, 'via' | 'result' | 'beganAtMs' | 'slowUnshelve'>;

/** A host without further unshelves cannot see a repair elsewhere, so its warning ends after this time. */
const WARNING_MS = 24 * 3_600_000;

/** The latest unshelve of each cause that has lasted since the last prepared disk. `records`: oldest first. Pure. */
export function findLastingCauses(records: readonly Ended[], wallMs: number): SlowUnshelve[] {
  const recent = records.filter((record) => isSuccess(record) && wallMs - record.beganAtMs < WARNING_MS);
  const suspects = recent
    .slice(recent.findLastIndex(({ via }) => via === 'unshelve') + 1)
    .flatMap(({ slowUnshelve }) => (slowUnshelve?.warns ? slowUnshelve : []));
  return [...Map.groupBy(suspects, ({ cause }) => cause).values()].flatMap((ofCause) => {
    const isRepeated = new Set(ofCause.flatMap(({ dedupScope }) => dedupScope ?? [])).size > 1;
    return ofCause.findLast(({ warns }) => isRepeated || warns === 'at-once') ?? [];
  });
}

/** For `quarry doctor` and `quarry status`. A cause no longer counts when the settings of this host have changed. */
export async function checkLastingCauses(
  { writer, nova }: { readonly writer: Pick<DiskWriter, 'status'>; readonly nova: Pick<NovaApi, 'url'> },
  causes: readonly SlowUnshelve[],
  options: AbortOptions,
): Promise<readonly Finding[]> {
  if (causes.length === 0) return [];
  const status = await writer.status(options).catch(() => undefined); // the check of base files has the reason
  return causes
    .filter(({ setup }) => setup === undefined || !status || setup === describeSetup(nova, status))
    .map(({ reason, fix }) => ({
      check: 'slow unshelves',
      level: 'warning',
      message: `unshelves on this host are slow: ${reason}`,
      advice: `${fix} The next fast unshelve ends this warning.`,
    }));
}
