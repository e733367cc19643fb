import type { Flow, FlowEntry, Link } from '../engine/flow-network.ts';
import type { Host, ReadSlot } from './world.ts';

/** As in the real Glance client, a read fails if no data arrives for this long. */
const IDLE_TIMEOUT_MS = 30_000;

export interface OriginRequest {
  readonly reader: Host;
  readonly bytes: number;
  /** Whether the data is written to the host's disk. */
  readonly isCached: boolean;
  /** Always called asynchronously, and never after `stop`. */
  readonly onEnd: (isComplete: boolean) => void;
}

/**
 * One read from Glance. It waits for a slot under the concurrent read limit, then for Glance's first byte, and then
 * transfers data subject to the rate limit.
 */
export class OriginRead implements Flow {
  readonly links: readonly Link[];
  receivedBytes = 0;
  readonly #request: OriginRequest;
  readonly #slot: ReadSlot;
  readonly #entry: FlowEntry;
  /** The time at which Glance starts sending. Undefined until the host has sent the request. */
  #startsAtMs: number | undefined;
  #heardAtMs = 0;
  /** Glance stops sending after this many bytes. */
  #sentBytes: number;
  #isCounted = false;
  #isStopped = false;

  constructor(request: OriginRequest) {
    const { reader, bytes, isCached } = request;
    const { storm, topology, net } = reader.world;
    const disk = isCached ? topology.disks[reader.endpoint] : undefined;
    const cpu = reader.isSeeder
      ? topology.seederCpus[reader.endpoint - storm.hosts.length]
      : topology.cpus[reader.endpoint];
    const others = [topology.store, disk, cpu, reader.quota.link];
    this.links = [...topology.path(topology.glance, reader.endpoint), ...others.filter((link) => link !== undefined)];
    this.#request = request;
    this.#sentBytes = bytes;
    this.#slot = reader.quota.openRead();
    this.#entry = net.add(this);
  }

  sendableBytes(atMs: number): number {
    const { reader } = this.#request;
    const { wire, topology, limit, hosts } = reader.world;
    const isBlocked = wire.isBlocked(topology.glance, reader.endpoint);
    // A partitioned host cannot tell whether it reaches Glance, so its reads count too. The exception is a partition
    // whose share can be less than one slot, which runs a read regardless.
    const isExempt = wire.isStalled(reader.endpoint) || (isBlocked && limit.reads < hosts.length);
    this.#count(this.#slot.hasSlot && !isExempt);
    if (!this.#slot.hasSlot || wire.isStalled(reader.endpoint)) {
      this.#heardAtMs = atMs;
      return 0;
    }
    this.#startsAtMs ??= this.#sendRequest(atMs);
    if (atMs < this.#startsAtMs || isBlocked) return atMs - this.#heardAtMs > IDLE_TIMEOUT_MS ? this.#end() : 0;
    this.#heardAtMs = atMs;
    return this.#sentBytes > this.receivedBytes ? this.#sentBytes - this.receivedBytes : this.#end();
  }

  move(bytes: number): void {
    this.#request.reader.receivedBytes.origin += bytes;
    this.receivedBytes += bytes;
    if (this.receivedBytes < this.#sentBytes - 0.01) return;
    this.receivedBytes = this.#sentBytes;
    this.#end();
  }

  /** Stops the read without calling `onEnd`. */
  stop(): void {
    this.#isStopped = true;
    this.#entry.isRemoved = true;
    this.#count(false);
    this.#request.reader.quota.release(this.#slot);
  }

  /** Sends the request, and returns the time at which Glance responds. */
  #sendRequest(atMs: number): number {
    const { reader, bytes } = this.#request;
    const { storm, glance, wire } = reader.world;
    if (glance.fails === 'errors') this.#sentBytes = 0;
    if (glance.fails === 'truncates') this.#sentBytes = bytes / 2;
    this.#heardAtMs = atMs;
    return glance.fails === 'hangs' ? Infinity : atMs + storm.origin.readDelayMs + 2 * wire.hopMs(reader.endpoint);
  }

  #count(isCounted: boolean): void {
    if (isCounted !== this.#isCounted) this.#request.reader.world.invariants.readsChanged(isCounted ? 1 : -1);
    this.#isCounted = isCounted;
  }

  #end(): 0 {
    const { reader, bytes, onEnd } = this.#request;
    this.#entry.isRemoved = true;
    reader.after(0, () => {
      if (this.#isStopped) return;
      this.stop();
      onEnd(this.receivedBytes === bytes);
    });
    return 0;
  }
}
