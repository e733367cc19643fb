import type { DownloadTable } from '@quarry/download/history';
import type { Abortable, Clock, Logger } from '@quarry/runtime';
import type { Finding } from '@quarry/summaries';
import { SLOW_UNSHELVES_TOPIC, type Warnings } from '../../common/warnings.ts';

interface WarningDeps {
  readonly downloads: Pick<DownloadTable, 'onEnded'>;
  readonly warnings: Warnings;
  readonly clock: Clock;
  readonly logger: Logger;
}

/**
 * While the warning is active, the check is repeated at this interval, because no event signals that the problem was
 * fixed.
 */
const RECHECK_MS = 60_000;

/** Publishes the result of `findProblems` as a warning, which this host reports to the seeders. */
export function warnOfLastingCauses(
  { downloads, warnings, clock, logger }: WarningDeps,
  findProblems: (options: Abortable) => Promise<readonly Finding[]>,
) {
  const closing = new AbortController();
  let cancelRecheck = (): void => {};
  const check = async (options: Abortable): Promise<readonly Finding[]> => {
    const findings = await findProblems(options);
    warnings.set(SLOW_UNSHELVES_TOPIC, findings[0]?.message);
    cancelRecheck();
    if (findings.length > 0 && !closing.signal.aborted) cancelRecheck = clock.after(RECHECK_MS, refresh);
    return findings.map((finding) => ({ ...finding, topic: SLOW_UNSHELVES_TOPIC }));
  };
  const refresh = (): void => {
    check(closing).catch((error: unknown) => logger.debug('cannot check the causes of slow unshelves', { error }));
  };
  downloads.onEnded(({ via, slowUnshelve }) => {
    if (via === 'unshelve' || slowUnshelve) refresh();
  });
  const close = (): void => {
    closing.abort(new Error('the node is stopping'));
    cancelRecheck();
  };
  return { check, refresh, close };
}
