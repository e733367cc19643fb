import type { DownloadEnd, DownloadResult } from '@quarry/content';
import type { ServedDownload } from './ports.ts';

/** The end of the download that a line of the audit log describes. */
export function downloadEndOf(entry: ServedDownload, traceparent: string | undefined): DownloadEnd {
  const { reason, message, durationMs, readerMs } = entry;
  return { result: resultOf(entry), reason, message, durationMs, readerMs, traceparent };
}

function resultOf({ served, reason }: ServedDownload): DownloadResult {
  if (served === 'passed') return 'passed';
  if (served !== 'interrupted') return 'ok';
  return reason === 'GATEWAY_CLIENT_GONE' ? 'cancelled' : 'failed';
}
