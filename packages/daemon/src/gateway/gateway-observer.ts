import type { DownloadEnd } from '@quarry/content';
import type { Downloads } from '@quarry/download/history';
import type { GatewayObserver } from '@quarry/gateway';
import type { Logger } from '@quarry/runtime';
import type { Warnings } from '../common/warnings.ts';
import type { Metrics } from '../metrics/metrics.ts';

/** The maximum number of distinct error codes in a metric label, because each one creates a time series. */
const MAX_REASONS = 40;
/** How long `quarry status` reports a problem with a single transfer. */
const WARNING_MS = 3_600_000;

const describeNoHash = (image: string): string =>
  `Glance has no hash for image ${image} that Quarry can verify, so every host reads the image from the Glance store. Upload the image again`;
const describeSlowCache = (image: string, directory: string): string =>
  `the cache could not keep up with an upload, so this host did not cache image ${image}. Check the speed and free space of the disk that contains ${directory}`;
const describeFailedUpload = ({ image, status, reason }: Parameters<GatewayObserver['uploaded']>[0]): string =>
  `a shelve or snapshot failed: the upload of image ${image} ended with HTTP ${status}${reason ? ` (${reason})` : ''}`;

/** Records the gateway's metrics, and logs each read with `"audit": true`, because Glance does not see these reads. */
export function createGatewayObserver({
  metrics,
  logger,
  downloads,
  warnings,
  dataDirectory,
}: {
  readonly metrics: Metrics;
  readonly logger: Logger;
  readonly downloads: Downloads;
  readonly warnings: Warnings;
  readonly dataDirectory: string;
}): GatewayObserver {
  const reasonOf = createBoundedLabel(MAX_REASONS);
  return {
    answered(route, status, durationMs) {
      metrics.count('quarry_gateway_requests_total', 1, { route, status: String(status) });
      metrics.observe('quarry_gateway_request_seconds', durationMs / 1000, { route });
    },
    began: (image, bytes) => downloads.watch({ image, via: 'gateway' }, bytes),
    served(entry) {
      const { served, reason, firstByteMs } = entry;
      logger.info('image served', { audit: true, ...entry });
      metrics.count('quarry_gateway_served_images_total', 1, { served });
      if (reason === 'no-hash' && entry.status === 200)
        warnings.set('no-hash', describeNoHash(entry.image), { forMs: WARNING_MS });
      if (firstByteMs !== undefined)
        metrics.observe('quarry_gateway_first_byte_seconds', firstByteMs / 1000, { served });
      if (reason !== undefined)
        metrics.count('quarry_gateway_read_problems_total', 1, { served, reason: reasonOf(reason) });
    },
    uploaded(entry) {
      logger.info('image uploaded', { audit: true, ...entry });
      metrics.count('quarry_gateway_uploads_total', 1, { seeded: entry.seeded, status: String(entry.status) });
      metrics.count('quarry_gateway_uploaded_bytes_total', entry.receivedBytes);
      if (entry.status === 204) warnings.set('upload', undefined);
      if (entry.status >= 500) warnings.set('upload', describeFailedUpload(entry), { forMs: WARNING_MS });
      if (entry.reason === 'GATEWAY_TEE_DROPPED' && entry.status === 204)
        warnings.set('slow-cache', describeSlowCache(entry.image, dataDirectory), { forMs: WARNING_MS });
    },
  };
}

/**
 * Matches error codes and the daemon's own label values. Any other text is external input and must not become a label.
 */
const WORD = /^[A-Za-z][A-Za-z0-9_-]{0,47}$/;

/**
 * Bounds a label's cardinality to the first `maxValues` values seen. Later values and free text are mapped to `other`.
 */
export function createBoundedLabel(maxValues: number): (value: string) => string {
  const seen = new Set<string>();
  return (value) => {
    if (seen.has(value)) return value;
    if (seen.size >= maxValues || !WORD.test(value)) return 'other';
    seen.add(value);
    return value;
  };
}

/** Forwards each event to the node's observer, which may not exist yet because the node is still starting. */
export function deferredObserver(observe: (notify: (observer: GatewayObserver) => void) => void): GatewayObserver {
  return {
    answered: (...answer) => observe((observer) => observer.answered(...answer)),
    began(image, bytes) {
      let endEntry: ((end: DownloadEnd) => void) | undefined;
      const begin = (observer: GatewayObserver) => (endEntry ??= observer.began?.(image, bytes));
      observe(begin);
      // A node that started late has missed the start of the download, but must still record its end.
      return (end) => observe((observer) => begin(observer)?.(end));
    },
    served: (entry) => observe((observer) => observer.served(entry)),
    uploaded: (entry) => observe((observer) => observer.uploaded(entry)),
  };
}
