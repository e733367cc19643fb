import { createKeyedSemaphore, type Abortable, type Clock } from '@quarry/runtime';

/**
 * Serializes reads that no download is waiting for, because each read occupies one of Glance's few workers until it
 * finishes. Guarantees:
 * - For each kind of origin, at most one running read was started without a waiting download.
 * - A read that a download is waiting for bypasses the queue, even if the download arrives while the read is queued.
 */
export type ReadQueue = <T>(read: () => Promise<T>, options: ReadQueueOptions) => Promise<T>;

interface ReadQueueOptions extends Abortable {
  readonly kind: string;
  readonly hasDownload: () => boolean;
}

/** How often a queued read checks whether a download has started waiting for it. */
const CHECK_MS = 200;
const DOWNLOAD_WAITS = new Error('a download is waiting for the image');

export function createReadQueue(clock: Pick<Clock, 'after'>): ReadQueue {
  const queue = createKeyedSemaphore(1);
  return async (read, { kind, hasDownload, signal }) => {
    if (hasDownload()) return await read();
    const bypass = new AbortController();
    const check = (): void => {
      if (hasDownload()) bypass.abort(DOWNLOAD_WAITS);
      else cancelCheck = clock.after(CHECK_MS, check);
    };
    let cancelCheck = clock.after(CHECK_MS, check);
    const begin = (): ReturnType<typeof read> => {
      cancelCheck();
      return read();
    };
    try {
      return await queue(kind, begin, { signal: AbortSignal.any([signal, bypass.signal]) });
    } catch (error) {
      cancelCheck();
      if (error !== DOWNLOAD_WAITS) throw error;
      return await read();
    }
  };
}
