import type { AuditEntry, GatewayObserver } from '@quarry/gateway';
import type { Logger } from '@quarry/runtime';
import type { FetchLog } from '../fetch-log.ts';
import type { Metrics } from '../metrics/metrics.ts';

/** Codes of errors, of which there are some: each is a time series. */
const MAX_REASONS = 40;

/** The audit lines (`"audit": true` in the log: Glance no longer sees these reads) and the metrics of the façade. */
export function createGatewayObserver({
  metrics,
  logger,
  fetchLog,
}: {
  readonly metrics: Metrics;
  readonly logger: Logger;
  readonly fetchLog?: FetchLog | undefined;
}): GatewayObserver {
  const reasonOf = createBoundedLabel(MAX_REASONS);
  return {
    answered(route, status, durationMs) {
      metrics.count('quarry_gateway_requests_total', 1, { route, status: String(status) });
      metrics.observe('quarry_gateway_request_seconds', durationMs / 1000, { route });
    },
    served(entry, traceparent) {
      logger.info('image served', { audit: true, ...entry });
      metrics.count('quarry_gateway_served_images_total', 1, { served: entry.served });
      for (const [source, bytes] of Object.entries(entry.bytesBySource))
        metrics.count('quarry_gateway_served_bytes_total', bytes, { source });
      if (entry.firstByteMs !== undefined)
        metrics.observe('quarry_gateway_first_byte_seconds', entry.firstByteMs / 1000, { served: entry.served });
      const { image, durationMs, served, reason, bytesBySource, readerMs } = entry;
      const ended = { via: 'gateway', result: resultOf(entry) };
      metrics.count('quarry_fetches_total', 1, ended);
      metrics.observe('quarry_fetch_seconds', durationMs / 1000, ended);
      if (reason !== undefined) metrics.count('quarry_gateway_troubles_total', 1, { served, reason: reasonOf(reason) });
      if (served === 'prepared') return; // the preparer records this download: it knows the sources
      fetchLog?.fetchEnded({
        image,
        via: 'gateway',
        durationMs,
        isOk: served !== 'cut',
        reason,
        message: entry.message,
        bytesBySource,
        readerMs,
        traceparent,
      });
    },
    uploaded(entry) {
      logger.info('image uploaded', { audit: true, ...entry });
      metrics.count('quarry_gateway_uploads_total', 1, { seeded: entry.seeded, status: String(entry.status) });
      metrics.count('quarry_gateway_uploaded_bytes_total', entry.receivedBytes);
    },
  };
}

function resultOf({ served, reason }: AuditEntry): string {
  if (served === 'quarry' || served === 'prepared') return 'ok';
  if (served === 'passed') return 'passed';
  return reason === 'GATEWAY_CLIENT_GONE' ? 'cancelled' : 'failed';
}

/** Matches error codes and the daemon's own labels. Other text comes from outside and must not become a label. */
const WORD = /^[A-Za-z][A-Za-z0-9_-]{0,47}$/;

/** For a label whose values come from afar: the first `maxValues` that look like a word stay as they are, all others are `other`. */
export function createBoundedLabel(maxValues: number): (value: string) => string {
  const seen = new Set<string>();
  return (value) => {
    if (seen.has(value)) return value;
    if (seen.size >= maxValues || !WORD.test(value)) return 'other';
    seen.add(value);
    return value;
  };
}
