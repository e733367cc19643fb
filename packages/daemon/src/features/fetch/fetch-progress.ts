/** Reports the progress of one `quarry fetch` from the daemon to the CLI. */
import { receivedOf, totalOf, type DownloadBytes } from '@quarry/content';
import type { Clock } from '@quarry/runtime';
import type { Progress, Progressing } from '../../common/call-types.ts';

/** Progress reports are throttled, because each one wakes up the requesting process. */
const REPORT_EVERY_MS = 100;

interface FetchProgress {
  /** Called when data arrives on this host. */
  readonly onArrived: () => void;
  /** Called when the CLI has received `doneBytes` of the `totalBytes` that it will request. */
  readonly onSent: (doneBytes: number, totalBytes: number) => void;
}

export function createFetchProgress(
  clock: Clock,
  { image, bytes }: { readonly image: string; readonly bytes: () => DownloadBytes },
  { onProgress }: Progressing,
): FetchProgress {
  let last = { step: '', atMs: 0 };
  const report = (progress: Progress): void => {
    const atMs = clock.now();
    if (progress.step === last.step && atMs - last.atMs < REPORT_EVERY_MS) return;
    last = { step: progress.step, atMs };
    onProgress?.({ ...progress, image });
  };
  const reportFetching = ({ bytesBySource, missingBytes }: DownloadBytes): void => {
    const doneBytes = totalOf(bytesBySource);
    report({ step: 'fetching', doneBytes, totalBytes: doneBytes + missingBytes, bytesBySource });
  };
  return {
    onArrived: () => reportFetching(bytes()),
    onSent(doneBytes, totalBytes) {
      const now = bytes();
      if (now.missingBytes > 0 && receivedOf(now.bytesBySource) > 0) reportFetching(now);
      else report({ step: 'writing', doneBytes, totalBytes });
    },
  };
}
