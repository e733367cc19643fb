/** Sums the progress of one file's fetches. The swarm attributes each received chunk to only one fetch. */
import { NO_BYTES } from '@quarry/content';
import type { BytesBySource, DownloadProgress, ProgressSource } from '@quarry/content';

export interface FileProgress extends ProgressSource {
  begin(): CountedFetch;
}

interface CountedFetch extends Disposable {
  /** Records the fetch's running totals. Only fills and non-urgent reads pass `missingBytes`. */
  update(bytesBySource: BytesBySource, missingBytes?: number): void;
}

export function createFileProgress(): FileProgress {
  const received = { peer: 0, seeder: 0, origin: 0 };
  const missingOfRunning = new Map<CountedFetch, number>();
  let missingBytes: DownloadProgress['missingBytes'];
  return {
    begin() {
      let counted = NO_BYTES;
      const fetch: CountedFetch = {
        update(bytes, missing) {
          received.peer += bytes.peer - counted.peer;
          received.seeder += bytes.seeder - counted.seeder;
          received.origin += bytes.origin - counted.origin;
          counted = bytes;
          if (missing === undefined) return;
          missingOfRunning.set(fetch, missing);
          // Use the maximum, because the fetches of one file can overlap and their sum would count chunks twice.
          missingBytes = Math.max(...missingOfRunning.values());
        },
        [Symbol.dispose]: () => void missingOfRunning.delete(fetch),
      };
      return fetch;
    },
    progress: () => ({ ...received, missingBytes }),
  };
}
