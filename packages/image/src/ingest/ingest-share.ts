/**
 * Concurrent ingests in a process divide a single ingest's memory budget among themselves, so none has to wait for
 * another.
 */
let running = 0;

/** Counts an ingest as running until the result is disposed. */
export function countIngest(): Disposable {
  running += 1;
  return { [Symbol.dispose]: () => void (running -= 1) };
}

/** Returns one ingest's current share of a limit, but no less than the minimum that it needs to make progress. */
export function shareOf(limit: number, least: number): number {
  return Math.max(least, Math.floor(limit / Math.max(1, running)));
}
