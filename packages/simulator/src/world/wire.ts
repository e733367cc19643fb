import type { Random } from '@quarry/runtime';
import type { Storm, StormControl } from '@quarry/scenario';
import type { EventQueue } from '../engine/event-queue.ts';
import type { Topology } from './topology.ts';

/**
 * Per-message overhead on top of the protobuf payload: the Ethernet, IP, TCP, TLS and yamux headers, and the length
 * prefix.
 */
const FRAMING_BYTES = 90;

interface Envelope {
  readonly from: number;
  readonly to: number;
  readonly deliver: () => void;
}

/**
 * Delivers messages between endpoints in order. Each message incurs one hop of latency and consumes link bandwidth. As
 * with TCP, messages blocked by a stall or partition are delivered late rather than lost. The receiver must therefore
 * ignore messages that arrive after their connection was closed.
 */
export class Wire {
  messages = 0;
  messageBytes = 0;
  /** Whether any endpoint is stalled or partitioned. */
  hasFaults = false;
  readonly #queue: EventQueue;
  readonly #random: Random;
  readonly #control: StormControl;
  /** Messages shrink with the links of a scaled model, because they would otherwise saturate them. */
  readonly #sizeScale: number;
  readonly #topology: Topology;
  /** Faults can overlap, so each one has its own entry. */
  readonly #partitions = new Set<ReadonlySet<number>>();
  readonly #stalls: number[] = [];
  readonly #slowness: number[];
  readonly #lastArrivalMs = new Map<number, number>();
  #delayed: Envelope[] = [];

  constructor(
    queue: EventQueue,
    random: Random,
    { control, sizeScale = 1 }: Pick<Storm, 'control' | 'sizeScale'>,
    topology: Topology,
  ) {
    this.#queue = queue;
    this.#random = random;
    this.#control = control;
    this.#sizeScale = sizeScale;
    this.#topology = topology;
    this.#slowness = Array.from({ length: topology.glance + 1 }, () => 1);
  }

  send(from: number, to: number, bytes: number, deliver: () => void): void {
    const { nowMs } = this.#queue;
    if (from === to) return this.#queue.at(nowMs, deliver);
    const { jitterMs } = this.#control;
    this.messages += 1;
    this.messageBytes += bytes + FRAMING_BYTES;
    const pair = from * this.#slowness.length + to;
    const dueMs = this.charge(from, to, bytes) + this.hopMs(to) + (jitterMs > 0 ? jitterMs * this.#random.next() : 0);
    const atMs = Math.max(dueMs, this.#lastArrivalMs.get(pair) ?? 0);
    this.#lastArrivalMs.set(pair, atMs);
    this.#queue.at(atMs, () => this.#arrive({ from, to, deliver }));
  }

  /** Charges a message's bytes to the links on its path, and returns the time at which it has crossed them all. */
  charge(from: number, to: number, bytes: number): number {
    const { nowMs } = this.#queue;
    let passedMs = nowMs;
    for (const link of this.#topology.path(from, to))
      passedMs = Math.max(passedMs, link.send((bytes + FRAMING_BYTES) * this.#sizeScale, nowMs));
    return passedMs;
  }

  /** The latency of one message, including the receiver's processing time. */
  hopMs(to: number): number {
    return this.#control.hopMs * this.slowness(to);
  }

  /** The factor by which an endpoint's CPU is slower than normal. */
  slowness(endpoint: number): number {
    return this.#slowness[endpoint] ?? 1;
  }

  setSlowness(endpoint: number, times: number): void {
    this.#slowness[endpoint] = times;
  }

  isStalled(endpoint: number): boolean {
    return this.hasFaults && this.#stalls.includes(endpoint);
  }

  /** Whether a stall or partition blocks all traffic between the two endpoints. */
  isBlocked(a: number, b: number): boolean {
    if (!this.hasFaults) return false;
    if (this.isStalled(a) || this.isStalled(b)) return true;
    for (const side of this.#partitions) if (side.has(a) !== side.has(b)) return true;
    return false;
  }

  /** Stalls an endpoint, and returns a function that ends the stall. */
  stall(endpoint: number): () => void {
    this.#stalls.push(endpoint);
    this.#changed();
    return () => {
      this.#stalls.splice(this.#stalls.indexOf(endpoint), 1);
      this.#changed();
    };
  }

  /** Partitions these endpoints from all others, and returns a function that heals the partition. */
  partition(endpoints: readonly number[]): () => void {
    const side = new Set(endpoints);
    this.#partitions.add(side);
    this.#changed();
    return () => {
      this.#partitions.delete(side);
      this.#changed();
    };
  }

  #arrive(envelope: Envelope): void {
    if (this.isBlocked(envelope.from, envelope.to)) this.#delayed.push(envelope);
    else envelope.deliver();
  }

  #changed(): void {
    this.hasFaults = this.#stalls.length + this.#partitions.size > 0;
    const delayed = this.#delayed;
    this.#delayed = [];
    for (const envelope of delayed) this.#arrive(envelope);
  }
}
