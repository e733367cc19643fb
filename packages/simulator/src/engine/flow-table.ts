import { EntryHeap, grown, SlotTable } from './collections.ts';
import type { EventQueue } from './event-queue.ts';

/**
 * Maximum number of links per flow: the uplink of the sender, two between zones, the downlink of the receiver, and that
 * of the origin.
 */
export const MAX_FLOW_LINKS = 5;

// Smaller remainders are rounding errors.
const NOTHING_BYTES = 1e-6;

/** The active flows: one array per property, indexed by slot. In bytes, ms and bytes per second. */
export class FlowTable {
  readonly slots: SlotTable = new SlotTable();
  readonly done: ((() => void) | undefined)[] = [];
  /** The slots in use: `active[0 .. count)`. Their order does not matter, but is the same in each run. */
  active: Int32Array = new Int32Array(this.slots.capacity);
  count: number = 0;
  /** Each flow has `MAX_FLOW_LINKS` places, of which the first `linkCounts` are used. */
  links: Int32Array = new Int32Array(this.slots.capacity * MAX_FLOW_LINKS);
  linkCounts: Int32Array = new Int32Array(this.slots.capacity);
  bytes: Float64Array = new Float64Array(this.slots.capacity);
  rates: Float64Array = new Float64Array(this.slots.capacity);
  caps: Float64Array = new Float64Array(this.slots.capacity);
  /** End of the flow at its current rate. Infinity if it is stopped. */
  endsAtMs: Float64Array = new Float64Array(this.slots.capacity);
  /** The order in which the flows started. Used for equal times. */
  order: Float64Array = new Float64Array(this.slots.capacity);
  /** Number of bytes left at `settledAtMs`. */
  #remaining: Float64Array = new Float64Array(this.slots.capacity);
  #settledAtMs: Float64Array = new Float64Array(this.slots.capacity);
  #places: Int32Array = new Int32Array(this.slots.capacity);
  #started = 0;

  add(links: readonly number[], bytes: number, cap: number, nowMs: number, done: () => void): number {
    const slot = this.slots.acquire();
    if (this.slots.capacity > this.active.length) this.#grow(this.slots.capacity);
    this.done[slot] = done;
    this.linkCounts[slot] = links.length;
    for (let i = 0; i < links.length; i++) this.links[slot * MAX_FLOW_LINKS + i] = links[i]!;
    this.bytes[slot] = bytes;
    this.caps[slot] = cap;
    this.order[slot] = this.#started++;
    this.#remaining[slot] = bytes;
    this.#settledAtMs[slot] = nowMs;
    this.#places[slot] = this.count;
    this.active[this.count++] = slot;
    this.rates[slot] = 0;
    this.endsAtMs[slot] = bytes < NOTHING_BYTES ? nowMs : Number.POSITIVE_INFINITY;
    return slot;
  }

  remove(slot: number): void {
    const last = this.active[--this.count]!;
    const place = this.#places[slot]!;
    this.active[place] = last;
    this.#places[last] = place;
    this.done[slot] = undefined;
    this.slots.release(slot);
  }

  /** Number of bytes left. Can be slightly negative because of rounding. */
  remainingBytes(slot: number, nowMs: number): number {
    return this.#remaining[slot]! - (this.rates[slot]! * (nowMs - this.#settledAtMs[slot]!)) / 1_000;
  }

  /**
   * Changes the rate of a flow, and computes its new end. A flow with an infinite rate ends now, and its rate is stored
   * as 0, because Infinity × 0 ms is not a number.
   */
  setRate(slot: number, rate: number, nowMs: number): void {
    const left = this.remainingBytes(slot, nowMs);
    const endsNow = left < NOTHING_BYTES || rate === Number.POSITIVE_INFINITY;
    this.#remaining[slot] = left;
    this.#settledAtMs[slot] = nowMs;
    this.rates[slot] = rate === Number.POSITIVE_INFINITY ? 0 : rate;
    if (endsNow) this.endsAtMs[slot] = nowMs;
    else this.endsAtMs[slot] = rate > 0 ? nowMs + (left * 1_000) / rate : Number.POSITIVE_INFINITY;
  }

  #grow(room: number): void {
    this.active = grown(this.active, new Int32Array(room));
    this.links = grown(this.links, new Int32Array(room * MAX_FLOW_LINKS));
    this.linkCounts = grown(this.linkCounts, new Int32Array(room));
    this.bytes = grown(this.bytes, new Float64Array(room));
    this.rates = grown(this.rates, new Float64Array(room));
    this.caps = grown(this.caps, new Float64Array(room));
    this.endsAtMs = grown(this.endsAtMs, new Float64Array(room));
    this.order = grown(this.order, new Float64Array(room));
    this.#remaining = grown(this.#remaining, new Float64Array(room));
    this.#settledAtMs = grown(this.#settledAtMs, new Float64Array(room));
    this.#places = grown(this.#places, new Int32Array(room));
  }
}

/** The links of a network: one array per property. Rates in bytes per second, times in ms. */
export class LinkTable {
  count: number = 0;
  rates: Float64Array = new Float64Array(64);
  /** Sum of the rates of all flows on the link. */
  allocated: Float64Array = new Float64Array(64);
  /** Number of flows on the link. */
  flows: Int32Array = new Int32Array(64);
  /** Number of bytes carried until `settledAtMs`. */
  carried: Float64Array = new Float64Array(64);
  settledAtMs: Float64Array = new Float64Array(64);

  add(rate: number): number {
    if (this.count === this.rates.length) this.#grow();
    this.rates[this.count] = rate;
    return this.count++;
  }

  free(link: number): number {
    const free = this.rates[link]! - this.allocated[link]!;
    return free > 0 ? free : 0;
  }

  settle(link: number, nowMs: number): void {
    this.carried[link]! += (this.allocated[link]! * (nowMs - this.settledAtMs[link]!)) / 1_000;
    this.settledAtMs[link] = nowMs;
  }

  #grow(): void {
    const room = this.count * 2;
    this.rates = grown(this.rates, new Float64Array(room));
    this.allocated = grown(this.allocated, new Float64Array(room));
    this.flows = grown(this.flows, new Int32Array(room));
    this.carried = grown(this.carried, new Float64Array(room));
    this.settledAtMs = grown(this.settledAtMs, new Float64Array(room));
  }
}

/**
 * Determines when flows end. Most ends move when rates are computed again. So ends after a horizon are ignored, the
 * others are in a heap, and only the first one is an event in the queue.
 */
export class FlowEnds {
  readonly #queue: EventQueue;
  readonly #flows: FlowTable;
  readonly #end: (slot: number) => void;
  // Ordered by end and start. Entries of flows that are gone, or that end at another time now, are skipped.
  readonly #heap: EntryHeap = new EntryHeap();
  #horizonMs = Number.NEGATIVE_INFINITY;
  #event: number | undefined;
  #eventMs = 0;
  readonly #run = (): void => this.#endDue();

  /** `end` removes the flow from the table. */
  constructor(queue: EventQueue, flows: FlowTable, end: (slot: number) => void) {
    this.#queue = queue;
    this.#flows = flows;
    this.#end = end;
  }

  /** Starts again with all ends until `horizonMs`. If there are none, with the first one after it. */
  gather(horizonMs: number): void {
    const flows = this.#flows;
    let firstMs = Number.POSITIVE_INFINITY;
    for (let i = 0; i < flows.count; i++) {
      const endMs = flows.endsAtMs[flows.active[i]!]!;
      if (endMs < firstMs) firstMs = endMs;
    }
    this.#horizonMs = firstMs < Number.POSITIVE_INFINITY ? Math.max(firstMs, horizonMs) : horizonMs;
    this.#heap.clear();
    for (let i = 0; i < flows.count; i++) {
      const slot = flows.active[i]!;
      const endMs = flows.endsAtMs[slot]!;
      if (endMs <= this.#horizonMs) this.#heap.append(endMs, flows.order[slot]!, slot);
    }
    this.#heap.order();
    this.#arrange();
  }

  /** The end of the flow has changed. */
  move(slot: number): void {
    const endMs = this.#flows.endsAtMs[slot]!;
    if (endMs <= this.#horizonMs) this.#heap.push(endMs, this.#flows.order[slot]!, slot);
    this.#arrange();
  }

  /** A flow was removed before its end. */
  forget(): void {
    this.#arrange();
  }

  isDue(slot: number): boolean {
    return this.#flows.endsAtMs[slot]! <= this.#queue.nowMs;
  }

  #arrange(): void {
    const has = this.#skipStale();
    if (this.#event !== undefined) {
      if (has && this.#eventMs === this.#heap.firstKey) return;
      this.#queue.cancel(this.#event);
      this.#event = undefined;
    }
    if (!has) return;
    this.#eventMs = this.#heap.firstKey;
    this.#event = this.#queue.at(this.#eventMs, this.#run);
  }

  /** Removes outdated entries. Returns whether an end is left. */
  #skipStale(): boolean {
    const heap = this.#heap;
    const flows = this.#flows;
    while (heap.size > 0) {
      const slot = heap.firstValue;
      const isSameFlow = flows.done[slot] !== undefined && flows.order[slot] === heap.firstTie;
      if (isSameFlow && flows.endsAtMs[slot] === heap.firstKey) return true;
      heap.removeFirst();
    }
    return false;
  }

  /** Ends all flows that are due together, so that the rates are computed only once. */
  #endDue(): void {
    this.#event = undefined;
    try {
      while (this.#skipStale() && this.#heap.firstKey <= this.#queue.nowMs) {
        const slot = this.#heap.firstValue;
        const done = this.#flows.done[slot]!;
        this.#heap.removeFirst();
        this.#end(slot);
        done();
      }
    } finally {
      // Also if `done` threw an error, because the other flows must end, too.
      this.#arrange();
    }
  }
}
