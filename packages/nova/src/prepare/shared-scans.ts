import { allFinished, createKeyedSemaphore, type Abortable } from '@quarry/runtime';

/** The functions that read the parts of a file, by a name that identifies the same part in every scan of that file. */
export type ScanParts<Result> = ReadonlyMap<string, () => Promise<Result>>;

/**
 * Lets concurrent scans of a file share their reads. A scan uses only reads that start after it does, so one that joins
 * late continues from the current position, and then reads the parts that it missed.
 */
export interface SharedScans<Result> {
  /**
   * Resolves to one result for each part, in any order. `key` identifies the file. None of the functions is still running
   * when this settles.
   * @throws the error of any part; the signal's reason
   */
  run(key: string, parts: ScanParts<Result>, options: Abortable): Promise<Result[]>;
}

interface Scan<Result> {
  readonly unread: Set<string>;
  readonly results: Promise<Result>[];
}

/** With a second part in flight, the other threads do not sit idle while the slowest one finishes. */
const PARTS_IN_FLIGHT = 2;

export function createSharedScans<Result>(): SharedScans<Result> {
  /** The running scans of each file, oldest first. */
  const running = new Map<string, Set<Scan<Result>>>();
  const withSlot = createKeyedSemaphore(PARTS_IN_FLIGHT);
  return {
    async run(key, parts, { signal }) {
      const own: Scan<Result> = { unread: new Set(parts.keys()), results: [] };
      const scans = running.get(key) ?? new Set();
      const readNext = async (): Promise<void> => {
        // Follow the oldest scan, so that later ones do not delay it.
        const next = scans.values().map(({ unread }) => unread.values().next().value);
        const name = next.find((each) => each !== undefined && own.unread.has(each));
        if (name === undefined) return;
        const result = (parts.get(name) as () => Promise<Result>)();
        for (const { unread, results } of scans) if (unread.delete(name)) results.push(result);
        await result.catch(() => own.unread.clear()); // thrown with the results
      };
      const readAll = async (): Promise<void> => {
        while (own.unread.size > 0) await withSlot(key, readNext, { signal });
      };
      running.set(key, scans.add(own));
      try {
        await allFinished(Array.from({ length: PARTS_IN_FLIGHT }, readAll));
        return await Promise.all(own.results);
      } finally {
        scans.delete(own);
        if (scans.size === 0) running.delete(key);
      }
    },
  };
}
