interface Entry {
  readonly atMs: number;
  readonly order: number;
  readonly run: () => void;
}

const isBefore = (a: Entry, b: Entry): boolean => a.atMs < b.atMs || (a.atMs === b.atMs && a.order < b.order);

/** A binary heap of simulation events, ordered by virtual time. The order of execution is deterministic. */
export class EventQueue {
  /** Virtual milliseconds since the start. Advances only when an event runs. */
  nowMs: number = 0;
  readonly #heap: Entry[] = [];
  #scheduled = 0;

  /**
   * Schedules `run` at `atMs`, or at the current time if `atMs` is in the past. Events with the same time run in the
   * order in which they were scheduled.
   * @throws TypeError if `atMs` is not finite
   */
  at(atMs: number, run: () => void): void {
    if (!Number.isFinite(atMs))
      throw new TypeError(`an event time must be a finite number of milliseconds, not ${atMs}`);
    const heap = this.#heap;
    const entry = { atMs: Math.max(atMs, this.nowMs), order: this.#scheduled++, run };
    let at = heap.length;
    for (; at > 0 && isBefore(entry, heap[(at - 1) >> 1]!); at = (at - 1) >> 1) heap[at] = heap[(at - 1) >> 1]!;
    heap[at] = entry;
  }

  /** Runs the next event. Returns false if no event is due at or before `limitMs`. */
  runNext(limitMs: number): boolean {
    const heap = this.#heap;
    const first = heap[0];
    if (!first || first.atMs > limitMs) return false;
    const last = heap.pop()!;
    let at = 0;
    for (let child = 1; child < heap.length; child = 2 * at + 1) {
      if (child + 1 < heap.length && isBefore(heap[child + 1]!, heap[child]!)) child += 1;
      if (isBefore(last, heap[child]!)) break;
      heap[at] = heap[child]!;
      at = child;
    }
    if (heap.length > 0) heap[at] = last;
    this.nowMs = first.atMs;
    first.run();
    return true;
  }
}
