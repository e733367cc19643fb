import { EntryHeap, SlotTable } from './collections.ts';

// Cancelled entries are not removed before there are this many.
const MIN_SWEPT = 1_024;

/**
 * The events of a simulation, in virtual time. Deterministic: the same calls give the same order. A cancelled event
 * stays in the heap until its time comes, or until most entries are cancelled.
 */
export class EventQueue {
  /** Milliseconds since the start. Changes only when an event runs. */
  nowMs: number = 0;
  /** Number of scheduled events, without cancelled ones. */
  pending: number = 0;
  readonly #heap = new EntryHeap();
  readonly #slots = new SlotTable();
  readonly #runs: ((() => void) | undefined)[] = [];
  #scheduled = 0;

  /**
   * Runs `run` at `atMs`, or now if that is in the past. Events at the same time run in the order of these calls.
   * Returns a number for `cancel`. Throws a TypeError if the time is not finite.
   */
  at(atMs: number, run: () => void): number {
    if (!Number.isFinite(atMs)) throw new TypeError(`an event needs a finite time in ms, not ${atMs}`);
    const slot = this.#slots.acquire();
    this.#runs[slot] = run;
    this.#heap.push(atMs > this.nowMs ? atMs : this.nowMs, this.#scheduled++, slot);
    this.pending++;
    return this.#slots.idOf(slot);
  }

  /** Has no effect if the event has run or was cancelled. */
  cancel(id: number | undefined): void {
    if (id === undefined) return;
    const slot = this.#slots.slotOf(id);
    if (slot < 0 || this.#runs[slot] === undefined) return;
    this.#runs[slot] = undefined;
    this.pending--;
    const cancelled = this.#heap.size - this.pending;
    if (cancelled > MIN_SWEPT && cancelled > this.pending) this.#sweep();
  }

  /** Runs the next event. Returns false if there is none before `limitMs`. */
  runNext(limitMs: number): boolean {
    const heap = this.#heap;
    while (heap.size > 0) {
      const slot = heap.firstValue;
      const run = this.#runs[slot];
      if (run !== undefined && heap.firstKey > limitMs) return false;
      if (run !== undefined) this.nowMs = heap.firstKey;
      heap.removeFirst();
      this.#runs[slot] = undefined;
      this.#slots.release(slot);
      if (run === undefined) continue;
      this.pending--;
      run();
      return true;
    }
    return false;
  }

  #sweep(): void {
    this.#heap.retain((slot) => {
      if (this.#runs[slot] !== undefined) return true;
      this.#slots.release(slot);
      return false;
    });
  }
}
