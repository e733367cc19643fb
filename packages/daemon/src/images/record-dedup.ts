import type { ImageRef } from '@quarry/content';
import type { Downloads } from '@quarry/download/history';
import { formatBytes, type Logger } from '@quarry/runtime';

/** `ownBytes` is the size of the chunks that the snapshot does not share with any other image. */
export type DedupOutcome = { readonly baseImage: ImageRef; readonly ownBytes: number } | { readonly reason: string };

/** Records, for `quarry explain` and the log, whether a snapshot was deduplicated against its private base image. */
export function recordDedup(
  { downloads, logger }: { readonly downloads: Pick<Downloads, 'begin'>; readonly logger: Logger },
  image: ImageRef,
  outcome: DedupOutcome,
): void {
  const message =
    'reason' in outcome
      ? `not deduplicated against a private base image, because ${outcome.reason}`
      : `deduplicated against private base image ${outcome.baseImage}, leaving ${formatBytes(outcome.ownBytes)} of changed blocks`;
  logger.info('checked a snapshot for a private base image', { image, ...outcome });
  downloads.begin({ image, via: 'shelve' }).end({ result: 'ok', message });
}
