/** The public API of this feature: its control calls and their response types. */
import type { WatchSummary } from '@quarry/seeder';
import { query, work } from '../../control/control-call.ts';
import { counter, gauge } from '../../metrics/core-metrics.ts';

export const metrics = {
  quarry_watch_images: gauge(
    'Images in the origin that this seeder polls, by stage: queued, seeded, skipped.',
    'stage',
  ),
  quarry_watch_reads: gauge('Images that this seeder is currently reading.'),
  quarry_watch_suspended_deletions: gauge(
    "Seeded images that are missing from the origin's image list but are retained, because too many disappeared at the same time (see `quarry watch confirm`).",
  ),
  quarry_watch_polls_total: counter("Polls of the origin's image list, by result: ok, failed.", {
    result: ['ok', 'failed'],
  }),
  quarry_watch_signed_images_total: counter(
    'Images signed by this seeder, by manifest source: offered (by a host), adopted (from a seeder), chunked (locally).',
    { method: ['offered', 'adopted', 'chunked'] },
  ),
  quarry_watch_read_bytes_total: counter('Bytes of image data that this seeder has read from its origin.'),
  quarry_watch_dropped_images_total: counter('Images deleted because they no longer exist in the origin.'),
};

/** If `stage` is given, the summary also lists up to `limit` images in that stage. */
export const showWatch = query<WatchSummary, { stage?: string | undefined; limit: number }>('/v1/watch');
/** Polls the store's full image list immediately, and retries images that could not be read. */
export const listNow = work<WatchSummary>('/v1/watch/now');
/**
 * Polls the store's full image list immediately, and drops every image that is missing from it, no matter how many
 * there are.
 */
export const confirmDeletions = work<WatchSummary>('/v1/watch/confirm');
