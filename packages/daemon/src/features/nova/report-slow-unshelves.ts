/** Reports the causes of slow unshelves in the download history, a metric and the log. */
import type { DownloadTable, SlowUnshelve } from '@quarry/download/history';
import type { PreparedDisks } from '@quarry/gateway';
import { hasShelvedName, FIXES, slowBecause, type UnshelveNotes } from '@quarry/nova';
import type { Logger } from '@quarry/runtime';
import { UNSIGNED_TOPIC, type Warnings } from '../../common/warnings.ts';
import type { Metrics } from '../../metrics/metrics.ts';

interface ReportDeps {
  readonly downloads: DownloadTable;
  readonly metrics: Metrics<'quarry_slow_unshelves_total'>;
  readonly logger: Logger;
  readonly warnings: Warnings;
}

type NoteSnapshot = NonNullable<PreparedDisks['noteNoHash']>;

/**
 * Sets up the reporting, and returns callbacks for snapshots for which Quarry does not attempt to prepare a disk. The
 * Nova API is not queried in those cases, so the image name determines whether the download counts as an unshelve.
 */
export function reportSlowUnshelves({ downloads, metrics, logger, warnings }: ReportDeps, notes: UnshelveNotes) {
  // Initialize every counter to 0, because Prometheus would otherwise miss its first increase.
  const counts = new Map(Object.keys(FIXES).map((cause) => [cause, 0]));
  metrics.onScrape(() => {
    for (const [cause, count] of counts) metrics.set('quarry_slow_unshelves_total', count, { cause });
  });
  downloads.explainUnshelves(notes);
  downloads.onEnded(({ image, via, result, slowUnshelve }) => {
    // The "unsigned" warning is normally cleared after a successful wait for a signature. A ready snapshot skips that
    // wait, so clear the warning here.
    if (via === 'unshelve' && result === 'ok') warnings.set(UNSIGNED_TOPIC, undefined);
    if (!slowUnshelve) return;
    const { cause, reason } = slowUnshelve;
    counts.set(cause, (counts.get(cause) ?? 0) + 1);
    logger.info('slow unshelve', { image, cause, reason });
  });
  const noting =
    (slow: SlowUnshelve): NoteSnapshot =>
    (image, { headers }) => {
      const request = headers['x-openstack-request-id'];
      if (hasShelvedName(image) && !notes.hasBegun(image.ref, request)) notes.set(image, { request, slow });
    };
  return {
    noteTurnedOff: noting(slowBecause('turned-off', 'fast unshelves are disabled, because nova.url is not set')),
    noteNoHash: noting({
      ...slowBecause('snapshot', 'the snapshot has no hash in Glance that Quarry can verify'),
      fix: 'If new snapshots have no such hash either, set hashing_algorithm = sha512 in glance-api.conf.',
    }),
  };
}
