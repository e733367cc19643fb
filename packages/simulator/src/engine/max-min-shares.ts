// Max-min fair rates by water filling (Bertsekas and Gallager, "Data Networks", 6.5.2). The link with the smallest
// share per flow fixes the rates of its flows. Their rates are subtracted on their other links, and the next link
// follows. The limit of a single flow is treated as a link with only that flow.
//
// The share of a link can only grow while other rates are fixed. So only the first entry of the heap is updated, when
// it is read. It is the bottleneck if its share has not changed.
import { EntryHeap } from './collections.ts';
import { MAX_FLOW_LINKS } from './flow-table.ts';
import type { FlowTable, LinkTable } from './flow-table.ts';

const UNFROZEN = -1;

/** Reuses its arrays, because it runs thousands of times over ten thousand flows. */
export class MaxMinShares {
  /** The rate of each flow slot. Infinity if nothing limits the flow. */
  rates: Float64Array = new Float64Array(0);
  readonly #heap: EntryHeap = new EntryHeap();
  // The flows of link l are #members[#ends[l - 1] .. #ends[l]).
  #members: Int32Array = new Int32Array(0);
  #ends: Int32Array = new Int32Array(0);
  #left: Float64Array = new Float64Array(0);
  #unfrozen: Int32Array = new Int32Array(0);

  compute(links: LinkTable, flows: FlowTable): void {
    const heap = this.#heap;
    this.#prepare(links, flows);
    let unfrozen = flows.count;
    while (unfrozen > 0 && heap.size > 0) {
      const first = heap.firstValue;
      if (first >= links.count) {
        const slot = first - links.count;
        heap.removeFirst();
        if (this.rates[slot] !== UNFROZEN) continue;
        this.#freeze(flows, slot, flows.caps[slot]!);
        unfrozen--;
        continue;
      }
      const waiting = this.#unfrozen[first]!;
      if (waiting === 0) {
        heap.removeFirst();
        continue;
      }
      const share = Math.max(0, this.#left[first]! / waiting);
      if (share > heap.firstKey) {
        heap.raiseFirst(share);
        continue;
      }
      heap.removeFirst();
      const end = this.#ends[first]!;
      for (let at = first === 0 ? 0 : this.#ends[first - 1]!; at < end; at++) {
        const slot = this.#members[at]!;
        if (this.rates[slot] === UNFROZEN) this.#freeze(flows, slot, share);
      }
      unfrozen -= waiting;
    }
    if (unfrozen > 0) this.#unbind(flows);
  }

  #prepare(links: LinkTable, flows: FlowTable): void {
    this.#makeRoom(links, flows);
    const heap = this.#heap;
    const ends = this.#ends;
    heap.clear();
    let placed = 0;
    for (let link = 0; link < links.count; link++) {
      const count = links.flows[link]!;
      const rate = links.rates[link]!;
      this.#left[link] = rate;
      this.#unfrozen[link] = count;
      // The start of its members. Filling in the members moves it to their end.
      ends[link] = placed;
      placed += count;
      if (count > 0 && rate < Number.POSITIVE_INFINITY) heap.append(rate / count, link, link);
    }
    for (let i = 0; i < flows.count; i++) {
      const slot = flows.active[i]!;
      this.rates[slot] = UNFROZEN;
      const cap = flows.caps[slot]!;
      if (cap < Number.POSITIVE_INFINITY) heap.append(cap, links.count + slot, links.count + slot);
      const from = slot * MAX_FLOW_LINKS;
      const to = from + flows.linkCounts[slot]!;
      for (let at = from; at < to; at++) this.#members[ends[flows.links[at]!]!++] = slot;
    }
    heap.order();
  }

  #freeze(flows: FlowTable, slot: number, rate: number): void {
    this.rates[slot] = rate;
    const from = slot * MAX_FLOW_LINKS;
    const to = from + flows.linkCounts[slot]!;
    for (let at = from; at < to; at++) {
      const link = flows.links[at]!;
      this.#left[link]! -= rate;
      this.#unfrozen[link]!--;
    }
  }

  #unbind(flows: FlowTable): void {
    for (let i = 0; i < flows.count; i++) {
      const slot = flows.active[i]!;
      if (this.rates[slot] === UNFROZEN) this.rates[slot] = Number.POSITIVE_INFINITY;
    }
  }

  #makeRoom(links: LinkTable, flows: FlowTable): void {
    const linkRoom = links.rates.length;
    if (this.#left.length < linkRoom) {
      this.#left = new Float64Array(linkRoom);
      this.#unfrozen = new Int32Array(linkRoom);
      this.#ends = new Int32Array(linkRoom);
    }
    const flowRoom = flows.active.length;
    if (this.rates.length < flowRoom) {
      this.rates = new Float64Array(flowRoom);
      this.#members = new Int32Array(flowRoom * MAX_FLOW_LINKS);
    }
  }
}
