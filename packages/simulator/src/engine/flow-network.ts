// Moves bytes over shared links, in short steps of time. Steps are needed because a relayed stream can only move what
// its source has received. The steps are short while links are fast and busy, and grow while little moves.
import type { EventQueue } from './event-queue.ts';

/** One direction of a link. Messages use it first, and flows share the rest. */
export class Link {
  bytesPerSecond: number;
  /** The bytes that the link has carried so far. */
  flowBytes = 0;
  messageBytes = 0;
  /** Bytes of messages that the link has not carried yet, at `#settledAtMs`. */
  #queuedBytes = 0;
  #settledAtMs = 0;
  #sendsUntilMs = 0;
  // The next three fields are scratch space of one step.
  step = -1;
  freeBytes = 0;
  users = 0;

  constructor(bytesPerSecond: number) {
    this.bytesPerSecond = Math.max(1, bytesPerSecond);
  }

  /** Queues a message. Returns the time at which its last byte has passed. */
  send(bytes: number, nowMs: number): number {
    this.#queuedBytes += bytes;
    this.messageBytes += bytes;
    this.#sendsUntilMs = Math.max(nowMs, this.#sendsUntilMs) + (1000 * bytes) / this.bytesPerSecond;
    return this.#sendsUntilMs;
  }

  /** Sets `freeBytes` to what messages leave of this period. */
  open(fromMs: number, untilMs: number): void {
    const perMs = this.bytesPerSecond / 1000;
    const idleBytes = fromMs > this.#settledAtMs ? (fromMs - this.#settledAtMs) * perMs : 0;
    const queuedBytes = Math.max(0, this.#queuedBytes - idleBytes);
    const capacity = (untilMs - fromMs) * perMs;
    this.freeBytes = Math.max(0, capacity - queuedBytes);
    this.#queuedBytes = Math.max(0, queuedBytes - capacity);
    this.#settledAtMs = untilMs;
  }
}

export interface Flow {
  readonly links: readonly Link[];
  /** The most bytes that the flow can move in a step of this length, whose middle is at `atMs`. */
  offer(atMs: number, stepMs: number): number;
  /** The flow has moved these bytes in the step. The call may remove the flow, but must not add one. */
  move(bytes: number, atMs: number): void;
}

/** A flow in the network. */
export interface FlowEntry {
  readonly flow: Flow;
  readonly links: readonly Link[];
  isRemoved: boolean;
  /** The flow has nothing to offer before this time. Most relayed flows wait in most steps, so this saves time. */
  idleUntilMs: number;
  wanted: number;
  share: number;
  moved: number;
}

/** In one step, the fastest flow moves about this many bytes: half of a block that a host passes on. */
const STEP_BYTES = 128 * 1024;
const MIN_STEP_MS = 0.25;
/** The longest steps while bytes move, and while all flows wait. */
const MAX_STEP_MS = 8;
const MAX_IDLE_STEP_MS = 64;
/** Each round hands out what the flows of the last round could not use. */
const ROUNDS = 6;

export class FlowNetwork {
  readonly #queue: EventQueue;
  readonly #minStepMs: number;
  #entries: FlowEntry[] = [];
  #open: FlowEntry[] = [];
  #stepMs: number;
  #steps = 0;
  #movedUntilMs = 0;
  /** Identifies the event of the next step. Undefined: there are no flows. */
  #timer: (() => void) | undefined;

  /** `bytesPerSecond`: the speed of the fastest host. It determines the shortest step. */
  constructor(queue: EventQueue, bytesPerSecond: number) {
    this.#queue = queue;
    this.#minStepMs = Math.min(MAX_STEP_MS, Math.max(MIN_STEP_MS, (1000 * STEP_BYTES) / bytesPerSecond));
    this.#stepMs = this.#minStepMs;
  }

  /** To remove the flow, set `isRemoved` in the result. */
  add(flow: Flow): FlowEntry {
    this.wake();
    const entry = { flow, links: flow.links, isRemoved: false, idleUntilMs: -0.5, wanted: 0.5, share: 0.5, moved: 0.5 };
    this.#entries.push(entry);
    if (this.#timer === undefined) {
      this.#movedUntilMs = this.#queue.nowMs;
      this.#schedule(this.#minStepMs);
    }
    return entry;
  }

  /** Call this before a change that lets flows move or stops them. It ends a long step now. */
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

  /** Moves the bytes of the time since the last step. Returns the most bytes that one flow moved. */
  #move(): number {
    const fromMs = this.#movedUntilMs;
    const untilMs = this.#queue.nowMs;
    if (untilMs <= fromMs) return 0;
    const middleMs = (fromMs + untilMs) / 2;
    const entries = this.#entries;
    const open = this.#open;
    const offering: FlowEntry[] = [];
    const step = this.#steps++;
    let kept = 0;
    let opened = 0;
    for (const entry of entries) {
      if (entry.isRemoved) continue;
      entries[kept++] = entry;
      if (entry.idleUntilMs > middleMs) continue;
      entry.moved = 0;
      entry.wanted = entry.flow.offer(middleMs, untilMs - fromMs);
      if (entry.wanted <= 0) continue;
      open[opened++] = entry;
      offering.push(entry);
      for (const link of entry.links) {
        if (link.step !== step) link.open(fromMs, untilMs);
        link.step = step;
      }
    }
    entries.length = kept;
    for (let round = 0; round < ROUNDS && opened > 0; round += 1) opened = shareOnce(open, opened);
    this.#movedUntilMs = untilMs;
    let mostBytes = 0;
    for (const entry of offering) {
      if (entry.moved === 0 || entry.isRemoved) continue;
      for (const link of entry.links) link.flowBytes += entry.moved;
      mostBytes = Math.max(mostBytes, entry.moved);
      entry.flow.move(entry.moved, middleMs);
    }
    return mostBytes;
  }
}

/**
 * Gives each of the first `count` flows an equal part of its tightest link, so no link exceeds its rate. Moves the
 * flows that can use more to the front, and returns their number.
 */
function shareOnce(open: FlowEntry[], count: number): number {
  for (let i = 0; i < count; i += 1) for (const link of open[i]!.links) link.users += 1;
  for (let i = 0; i < count; i += 1) {
    const entry = open[i]!;
    let share = entry.wanted;
    for (const link of entry.links) share = Math.min(share, link.freeBytes / link.users);
    entry.share = Math.max(0, share);
  }
  for (let i = 0; i < count; i += 1) {
    const entry = open[i]!;
    entry.moved += entry.share;
    entry.wanted -= entry.share;
    for (const link of entry.links) {
      link.freeBytes -= entry.share;
      link.users = 0;
    }
  }
  let left = 0;
  for (let i = 0; i < count; i += 1) {
    const entry = open[i]!;
    let hasSpace = entry.wanted > 0;
    for (const link of entry.links) hasSpace &&= link.freeBytes >= 1;
    if (hasSpace) open[left++] = entry;
  }
  return left;
}
