/** The ingests of a process share the memory that one of them may use alone. No ingest waits for another one. */
let running = 0;

/** Counts an ingest until the result is disposed. */
export function countIngest(): Disposable {
  running += 1;
  return { [Symbol.dispose]: () => void (running -= 1) };
}

/** The part of a limit that one ingest may use now, but at least what it needs to go on. */
export function shareOf(limit: number, least: number): number {
  return Math.max(least, Math.floor(limit / Math.max(1, running)));
}
