import { createKeyedSemaphore, type Abortable, type Clock } from '@quarry/runtime';

/**
 * A read holds one of Glance's few workers until it ends. So the reads for which no download waits take turns. Laws:
 * - For each kind of origin, at most one read runs that has begun without a waiting download.
 * - A read for a download takes no turn, also if that download arrives while the read waits for one.
 */
export type ReadTurns = <T>(read: () => Promise<T>, options: TurnOptions) => Promise<T>;

interface TurnOptions extends Abortable {
  readonly kind: string;
  readonly hasDownload: () => boolean;
}

/** Interval at which a waiting read looks for a download. */
const CHECK_MS = 200;
const DOWNLOAD_WAITS = new Error('a download waits for the image');

export function createReadTurns(clock: Pick<Clock, 'after'>): ReadTurns {
  const turns = createKeyedSemaphore(1);
  return async (read, { kind, hasDownload, signal }) => {
    if (hasDownload()) return await read();
    const hurry = new AbortController();
    const check = (): void => {
      if (hasDownload()) hurry.abort(DOWNLOAD_WAITS);
      else cancelCheck = clock.after(CHECK_MS, check);
    };
    let cancelCheck = clock.after(CHECK_MS, check);
    const begin = (): ReturnType<typeof read> => {
      cancelCheck();
      return read();
    };
    try {
      return await turns(kind, begin, { signal: AbortSignal.any([signal, hurry.signal]) });
    } catch (error) {
      cancelCheck();
      if (error !== DOWNLOAD_WAITS) throw error;
      return await read();
    }
  };
}
