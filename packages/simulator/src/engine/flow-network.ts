// Simulates flows as fluids. The rates of all flows are computed together (max-min-shares.ts), at most once per
// quantum. Between these computations there are only local changes: a flow that ends frees its rate on its links, a new
// flow takes what is free on all its links, and a slower link slows down its flows. So no link ever exceeds its rate,
// and the end of each flow is exact for its rate.
//
// The ends of flows are not in the event queue, because most of them change with the next computation. Those before it
// are in a heap of their own, and only the first one has an event.
import type { EventQueue } from './event-queue.ts';
import { FlowEnds, FlowTable, LinkTable, MAX_FLOW_LINKS } from './flow-table.ts';
import { MaxMinShares } from './max-min-shares.ts';

/**
 * Simulates flows over links. Rates are in bytes per second, from 0 to Infinity. Times are those of the queue, in ms.
 * Throws a TypeError for invalid arguments.
 */
export class FlowNetwork {
  readonly #queue: EventQueue;
  readonly #quantumMs: number;
  readonly #links = new LinkTable();
  readonly #flows = new FlowTable();
  readonly #shares = new MaxMinShares();
  readonly #ends: FlowEnds;
  #computedAtMs = Number.NEGATIVE_INFINITY;
  #isComputationDue = false;
  readonly #compute = (): void => this.#computeRates();

  /** `quantumMs`: minimum time between two computations of rates. 0: compute them after each change. */
  constructor(queue: EventQueue, quantumMs: number) {
    if (!(quantumMs >= 0 && quantumMs < Infinity)) throw new TypeError(`a quantum of ${quantumMs} ms`);
    this.#queue = queue;
    this.#quantumMs = quantumMs;
    this.#ends = new FlowEnds(queue, this.#flows, (slot) => this.#endFlow(slot));
  }

  /** Number of active flows. */
  get flows(): number {
    return this.#flows.count;
  }

  /** Returns the number of the new link. Infinity: never a bottleneck. */
  addLink(bytesPerSecond: number): number {
    return this.#links.add(rateOf(bytesPerSecond));
  }

  /** 0 stops the link. A lower rate applies at once, a higher one after the next computation of rates. */
  setLinkRate(link: number, bytesPerSecond: number): void {
    const links = this.#links;
    this.#checkLink(link);
    if (links.rates[link] === rateOf(bytesPerSecond)) return;
    links.rates[link] = bytesPerSecond;
    const allocated = links.allocated[link]!;
    if (allocated > bytesPerSecond) this.#scaleFlows(link, bytesPerSecond / allocated);
    this.#changed();
  }

  /**
   * Starts a flow over 1 to 5 different links. Calls `done` once when all bytes have passed, but never during this
   * call. `maxBytesPerSecond` limits this flow. Returns the number of the flow.
   */
  start(
    links: readonly number[],
    bytes: number,
    done: () => void,
    maxBytesPerSecond: number = Number.POSITIVE_INFINITY,
  ): number {
    this.#checkPath(links);
    if (!(bytes >= 0 && bytes < Number.POSITIVE_INFINITY)) throw new TypeError(`a flow of ${bytes} bytes`);
    const slot = this.#flows.add(links, bytes, rateOf(maxBytesPerSecond), this.#queue.nowMs, done);
    for (const link of links) this.#links.flows[link]!++;
    this.#changed();
    this.#takeFree(slot);
    return this.#flows.slots.idOf(slot);
  }

  /** Does nothing if the flow is unknown or has ended. */
  setFlowCap(flow: number, maxBytesPerSecond: number): void {
    const flows = this.#flows;
    const cap = rateOf(maxBytesPerSecond);
    const slot = flows.slots.slotOf(flow);
    if (slot < 0) return;
    const rate = flows.rates[slot]!;
    const wasBound = flows.caps[slot]! <= rate;
    flows.caps[slot] = cap;
    if (cap < rate) this.#setRate(slot, cap);
    else if (!wasBound) return;
    this.#changed();
    if (cap > rate) this.#takeFree(slot);
  }

  /** Ends a flow without calling `done`. Returns the number of transferred bytes. 0 if it is unknown or has ended. */
  cancel(flow: number): number {
    const slot = this.#flows.slots.slotOf(flow);
    if (slot < 0) return 0;
    const passed = this.passedBytes(flow);
    this.#remove(slot);
    this.#ends.forget();
    return passed;
  }

  /** Number of bytes so far. 0 if the flow is unknown or has ended. */
  passedBytes(flow: number): number {
    const slot = this.#flows.slots.slotOf(flow);
    if (slot < 0) return 0;
    const bytes = this.#flows.bytes[slot]!;
    return Math.min(bytes, Math.max(0, bytes - this.#flows.remainingBytes(slot, this.#queue.nowMs)));
  }

  /** Number of bytes that a link has carried, including cancelled flows. */
  linkBytes(link: number): number {
    this.#checkLink(link);
    this.#links.settle(link, this.#queue.nowMs);
    return this.#links.carried[link]!;
  }

  /** The current total rate on a link. Changes at this instant may not be included yet. */
  linkRateNow(link: number): number {
    this.#checkLink(link);
    return this.#links.allocated[link]!;
  }

  #changed(): void {
    if (this.#isComputationDue || this.#flows.count === 0) return;
    this.#isComputationDue = true;
    this.#queue.at(Math.max(this.#queue.nowMs, this.#computedAtMs + this.#quantumMs), this.#compute);
  }

  #computeRates(): void {
    const nowMs = this.#queue.nowMs;
    const flows = this.#flows;
    const links = this.#links;
    this.#isComputationDue = false;
    this.#computedAtMs = nowMs;
    this.#shares.compute(links, flows);
    const rates = this.#shares.rates;
    for (let link = 0; link < links.count; link++) {
      links.settle(link, nowMs);
      links.allocated[link] = 0;
    }
    for (let i = 0; i < flows.count; i++) {
      const slot = flows.active[i]!;
      if (flows.rates[slot] !== rates[slot]) flows.setRate(slot, rates[slot]!, nowMs);
      const rate = flows.rates[slot]!;
      const from = slot * MAX_FLOW_LINKS;
      const to = from + flows.linkCounts[slot]!;
      for (let at = from; at < to; at++) links.allocated[flows.links[at]!]! += rate;
    }
    // Later ends are computed again before they are due.
    this.#ends.gather(nowMs + this.#quantumMs);
  }

  #endFlow(slot: number): void {
    this.#creditRest(slot);
    this.#remove(slot);
  }

  /**
   * Adds the bytes that are missing because of rounded times, so that the links carry exactly the bytes of their flows.
   */
  #creditRest(slot: number): void {
    const rest = this.#flows.remainingBytes(slot, this.#queue.nowMs);
    const from = slot * MAX_FLOW_LINKS;
    const to = from + this.#flows.linkCounts[slot]!;
    for (let at = from; at < to; at++) this.#links.carried[this.#flows.links[at]!]! += rest;
  }

  #remove(slot: number): void {
    const links = this.#links;
    const flows = this.#flows;
    const from = slot * MAX_FLOW_LINKS;
    const to = from + flows.linkCounts[slot]!;
    for (let at = from; at < to; at++) {
      const link = flows.links[at]!;
      links.settle(link, this.#queue.nowMs);
      links.flows[link]!--;
      // Exactly 0 without flows, because the difference of rounded sums may not be.
      const rest = links.flows[link] === 0 ? 0 : links.allocated[link]! - flows.rates[slot]!;
      links.allocated[link] = Math.max(0, rest);
    }
    flows.remove(slot);
    this.#changed();
  }

  /**
   * Gives the flow what is free on its links until the next computation. Does nothing if that happens at this instant.
   */
  #takeFree(slot: number): void {
    if (this.#computedAtMs + this.#quantumMs <= this.#queue.nowMs) return;
    const flows = this.#flows;
    const from = slot * MAX_FLOW_LINKS;
    const to = from + flows.linkCounts[slot]!;
    let free = Number.POSITIVE_INFINITY;
    for (let at = from; at < to; at++) free = Math.min(free, this.#links.free(flows.links[at]!));
    const rate = Math.min(flows.caps[slot]!, flows.rates[slot]! + free);
    if (rate > flows.rates[slot]! || this.#ends.isDue(slot)) this.#setRate(slot, rate);
  }

  /** Changes a rate between two computations. */
  #setRate(slot: number, rate: number): void {
    const links = this.#links;
    const flows = this.#flows;
    const nowMs = this.#queue.nowMs;
    const before = flows.rates[slot]!;
    flows.setRate(slot, rate, nowMs);
    const from = slot * MAX_FLOW_LINKS;
    const to = from + flows.linkCounts[slot]!;
    for (let at = from; at < to; at++) {
      const link = flows.links[at]!;
      links.settle(link, nowMs);
      links.allocated[link] = Math.max(0, links.allocated[link]! + (flows.rates[slot]! - before));
    }
    this.#ends.move(slot);
  }

  /** Loops over all flows, because links rarely change. */
  #scaleFlows(link: number, factor: number): void {
    const flows = this.#flows;
    let allocated = 0;
    for (let i = 0; i < flows.count; i++) {
      const slot = flows.active[i]!;
      const from = slot * MAX_FLOW_LINKS;
      const to = from + flows.linkCounts[slot]!;
      for (let at = from; at < to; at++) {
        if (flows.links[at] !== link) continue;
        this.#setRate(slot, flows.rates[slot]! * factor);
        allocated += flows.rates[slot]!;
      }
    }
    // The sum avoids rounding errors. A stopped link must carry exactly 0.
    this.#links.allocated[link] = allocated;
  }

  #checkLink(link: number): void {
    if (!Number.isInteger(link) || link < 0 || link >= this.#links.count)
      throw new TypeError(`there is no link ${link}`);
  }

  #checkPath(links: readonly number[]): void {
    if (links.length < 1 || links.length > MAX_FLOW_LINKS) {
      throw new TypeError(`a flow takes 1 to ${MAX_FLOW_LINKS} links, not ${links.length}`);
    }
    for (const [at, link] of links.entries()) {
      this.#checkLink(link);
      if (links.indexOf(link) !== at) throw new TypeError(`a flow passes link ${link} twice`);
    }
  }
}

function rateOf(bytesPerSecond: number): number {
  if (!(bytesPerSecond >= 0)) throw new TypeError(`a rate of ${bytesPerSecond} bytes per second`);
  return bytesPerSecond;
}
