// Simulates data flows over shared links in short time steps. Stepping is necessary because a relayed stream can only
// forward what its source has already received. Steps are short while links are fast and busy, and grow longer while
// there is little traffic.
import type { EventQueue } from './event-queue.ts';
import { FairShares } from './fair-shares.ts';

/** One direction of a link. Messages have priority, and flows share the remaining bandwidth. */
export class Link {
  bytesPerSecond: number;
  /** Total bytes that the link has carried so far. */
  flowBytes = 0;
  messageBytes = 0;
  /** Message bytes that were still queued on the link at `#settledAtMs`. */
  #queuedBytes = 0;
  #settledAtMs = 0;
  #sendsUntilMs = 0;
  /** The last step in which a flow used this link, and the link's number in that step's `FairShares`. */
  step = -1;
  slot = 0;

  constructor(bytesPerSecond: number) {
    this.bytesPerSecond = Math.max(1, bytesPerSecond);
  }

  /** Queues a message, and returns the time at which its last byte has crossed the link. */
  send(bytes: number, nowMs: number): number {
    this.#queuedBytes += bytes;
    this.messageBytes += bytes;
    this.#sendsUntilMs = Math.max(nowMs, this.#sendsUntilMs) + (1000 * bytes) / this.bytesPerSecond;
    return this.#sendsUntilMs;
  }

  /** Returns the capacity that remains for flows in this period, after subtracting queued messages. */
  open(fromMs: number, untilMs: number): number {
    const perMs = this.bytesPerSecond / 1000;
    const idleBytes = fromMs > this.#settledAtMs ? (fromMs - this.#settledAtMs) * perMs : 0;
    const queuedBytes = Math.max(0, this.#queuedBytes - idleBytes);
    const capacity = (untilMs - fromMs) * perMs;
    this.#queuedBytes = Math.max(0, queuedBytes - capacity);
    this.#settledAtMs = untilMs;
    return Math.max(0, capacity - queuedBytes);
  }
}

export interface Flow {
  readonly links: readonly Link[];
  /** Returns the maximum number of bytes that the flow can transfer in a step of length `stepMs` centered on `atMs`. */
  sendableBytes(atMs: number, stepMs: number): number;
  /**
   * Reports the bytes that the flow transferred in this step. The callback may remove the flow, but must not add one.
   */
  move(bytes: number, atMs: number): void;
}

/** The network's bookkeeping for one flow. */
export interface FlowEntry {
  readonly flow: Flow;
  readonly links: readonly Link[];
  isRemoved: boolean;
  /**
   * The flow has no data to send before this time, so it can be skipped. This speeds up the simulation, because most
   * relayed flows are waiting in most steps.
   */
  idleUntilMs: number;
}

/** Target number of bytes for the fastest flow in one step: half of the 256 KiB block in which hosts forward data. */
const STEP_BYTES = 128 * 1024;
const MIN_STEP_MS = 0.25;
/** Maximum step lengths while data is flowing, and while all flows are waiting. */
const MAX_STEP_MS = 8;
const MAX_IDLE_STEP_MS = 64;

export class FlowNetwork {
  readonly #queue: EventQueue;
  readonly #minStepMs: number;
  #entries: FlowEntry[] = [];
  readonly #sending: FlowEntry[] = [];
  readonly #shares = new FairShares();
  #stepMs: number;
  #steps = 0;
  #movedUntilMs = 0;
  /** The scheduled callback for the next step, used to ignore superseded ones. Undefined if there are no flows. */
  #timer: (() => void) | undefined;

  /** `bytesPerSecond` is the link rate of the fastest host, which determines the minimum step length. */
  constructor(queue: EventQueue, bytesPerSecond: number) {
    this.#queue = queue;
    this.#minStepMs = Math.min(MAX_STEP_MS, Math.max(MIN_STEP_MS, (1000 * STEP_BYTES) / bytesPerSecond));
    this.#stepMs = this.#minStepMs;
  }

  /** Adds a flow. To remove it, set `isRemoved` on the returned entry. */
  add(flow: Flow): FlowEntry {
    this.wake();
    const entry = { flow, links: flow.links, isRemoved: false, idleUntilMs: -0.5 };
    this.#entries.push(entry);
    if (this.#timer === undefined) {
      this.#movedUntilMs = this.#queue.nowMs;
      this.#schedule(this.#minStepMs);
    }
    return entry;
  }

  /** Ends the current step immediately if it is a long one. Call this before any change that starts or stops flows. */
  wake(): void {
    if (this.#timer === undefined || this.#stepMs <= 2 * this.#minStepMs) return;
    this.#move();
    this.#schedule(this.#minStepMs);
  }

  #schedule(stepMs: number): void {
    this.#stepMs = stepMs;
    const timer = (): void => {
      if (this.#timer === timer) this.#step();
    };
    this.#timer = timer;
    this.#queue.at(this.#queue.nowMs + stepMs, timer);
  }

  #step(): void {
    const mostBytes = this.#move();
    this.#timer = undefined;
    if (this.#entries.length === 0) return;
    const fitting = mostBytes === 0 ? MAX_IDLE_STEP_MS : Math.min(MAX_STEP_MS, (this.#stepMs * STEP_BYTES) / mostBytes);
    this.#schedule(Math.max(this.#minStepMs, Math.min(1.5 * this.#stepMs, fitting)));
  }

  /**
   * Transfers the data for the time since the last step, and returns the largest amount that a single flow transferred.
   */
  #move(): number {
    const fromMs = this.#movedUntilMs;
    const untilMs = this.#queue.nowMs;
    if (untilMs <= fromMs) return 0;
    const middleMs = (fromMs + untilMs) / 2;
    const entries = this.#entries;
    const sending = this.#sending;
    const shares = this.#shares;
    const step = this.#steps++;
    let kept = 0;
    let count = 0;
    shares.clear();
    for (let i = 0; i < entries.length; i += 1) {
      const entry = entries[i]!;
      if (entry.isRemoved) continue;
      if (kept < i) entries[kept] = entry;
      kept += 1;
      if (entry.idleUntilMs > middleMs) continue;
      const wanted = entry.flow.sendableBytes(middleMs, untilMs - fromMs);
      if (wanted <= 0) continue;
      sending[count++] = entry;
      for (let at = 0; at < entry.links.length; at += 1) {
        const link = entry.links[at]!;
        if (link.step !== step) link.slot = shares.addLink(link.open(fromMs, untilMs));
        link.step = step;
        shares.cross(link.slot);
      }
      shares.addFlow(wanted);
    }
    entries.length = kept;
    this.#movedUntilMs = untilMs;
    const granted = shares.allocate();
    let mostBytes = 0;
    for (let i = 0; i < count; i += 1) {
      const entry = sending[i]!;
      const moved = granted[i]!;
      if (moved === 0 || entry.isRemoved) continue;
      for (let at = 0; at < entry.links.length; at += 1) entry.links[at]!.flowBytes += moved;
      mostBytes = Math.max(mostBytes, moved);
      entry.flow.move(moved, middleMs);
    }
    return mostBytes;
  }
}
