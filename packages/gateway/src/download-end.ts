import type { DownloadEnd, DownloadResult } from '@quarry/content';
import type { ServedDownload } from './ports.ts';

/** Converts an audit log entry into the final result of the download. */
export function downloadEndOf(entry: ServedDownload, traceparent: string | undefined): DownloadEnd {
  const { reason, message, durationMs, readerMs } = entry;
  return { result: resultOf(entry), reason, message, durationMs, readerMs, traceparent };
}

function resultOf({ served, reason }: ServedDownload): DownloadResult {
  if (served === 'passed') return 'passed';
  if (served !== 'interrupted') return 'ok';
  return reason === 'GATEWAY_CLIENT_GONE' ? 'cancelled' : 'failed';
}
