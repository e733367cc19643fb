import { createByteCredit, quotaChannel } from '@quarry/tracker/decisions';
import type { ByteCredit, QuotaNotice } from '@quarry/tracker/decisions';
import { Link } from '../engine/flow-network.ts';
import type { Host, Quota, ReadSlot } from './world.ts';

/** A stream draws this many bytes from the quota at a time. */
const TAKE_BYTES = 256 * 1024;
/**
 * As in the daemon, a host checks its quota every POLL_MS, and stops requesting quota in advance once it has been idle
 * for ACTIVE_MS.
 */
const POLL_MS = 50;
const ACTIVE_MS = 250;

/**
 * The host side of the tracker's quota service, using the daemon's real code to size requests. Its state is lost when
 * the process dies.
 */
export class SimQuota implements Quota {
  /**
   * A virtual link that enforces the quota on the host's Glance reads and on the streams that a seeder sends. Undefined
   * if there is no rate limit.
   */
  readonly link: Link | undefined;
  readonly #host: Host;
  readonly #limit: Host['world']['limit'];
  readonly #credit: ByteCredit = createByteCredit();
  readonly #reads = new Map<ReadSlot, number>();
  /** The reads that have ever held a slot. */
  readonly #started = new WeakSet<ReadSlot>();
  #lastId = 0;
  #takenBytes = 0;
  #waitingBytes = 0;
  #totalBytes = 0;
  #usedAtMs = -Infinity;
  #reported = '';
  #isPolling = false;

  constructor(host: Host) {
    this.#host = host;
    this.#limit = host.world.limit;
    if (this.#limit.bytesPerSecond === Infinity) return;
    const link = new Link(Infinity);
    link.open = (fromMs, untilMs) => this.#take(link.flowBytes, untilMs - fromMs);
    this.link = link;
  }

  openRead(): ReadSlot {
    const read = { hasSlot: this.#limit.reads === Infinity };
    if (read.hasSlot) return read;
    this.#reads.set(read, (this.#lastId += 1));
    this.#request();
    return read;
  }

  release(read: ReadSlot): void {
    if (this.#reads.delete(read)) this.#request();
  }

  onConnect(): void {
    if (!this.link && this.#limit.reads === Infinity) return;
    this.#credit.restart();
    this.#totalBytes = 0;
    this.#reported = '';
    this.#request();
  }

  onDisconnect(): void {
    for (const read of this.#reads.keys()) read.hasSlot = false;
  }

  onNotice({ bytes, slots }: QuotaNotice): void {
    this.#host.world.net.wake();
    this.#advance();
    if (this.link) this.#credit.add(bytes, true);
    for (const [read, id] of this.#reads) read.hasSlot = slots.some((slot) => slot.id === id);
    for (const read of this.#reads.keys()) if (read.hasSlot) this.#started.add(read);
  }

  #advance(): void {
    if (this.link) this.#credit.advance(this.#host.world.queue.nowMs, this.#limit.bytesPerSecond);
  }

  /**
   * Returns the bytes that flows are allowed to transfer in this step. `spentBytes` is their total in earlier steps.
   */
  #take(spentBytes: number, stepMs: number): number {
    this.#advance();
    const stepBytes = (2 * this.#credit.recentBytesPerSecond() * Math.min(stepMs, 8)) / 1000;
    const wantedBytes = Math.floor(Math.max(0, TAKE_BYTES + stepBytes - (this.#takenBytes - spentBytes)));
    const bytes = this.#credit.take(wantedBytes);
    this.#takenBytes += bytes;
    this.#waitingBytes = wantedBytes - bytes;
    this.#usedAtMs = this.#host.world.queue.nowMs;
    this.#request();
    return Math.max(0, this.#takenBytes - spentBytes);
  }

  #request(): void {
    const { client, world } = this.#host;
    const isActive = world.queue.nowMs - this.#usedAtMs < ACTIVE_MS;
    this.#advance();
    if (this.link) this.#totalBytes = this.#credit.request(this.#waitingBytes, isActive) ?? this.#totalBytes;
    if (isActive && !this.#isPolling) {
      this.#isPolling = true;
      this.#host.after(POLL_MS, () => {
        this.#isPolling = false;
        this.#request();
      });
    }
    const state = `${this.#totalBytes} ${this.#lastId} ${this.#reads.size}`;
    if (state === this.#reported) return;
    this.#reported = state;
    const reads = Array.from(this.#reads, ([read, id]) => ({ id, hasSlot: this.#started.has(read) }));
    const update = { totalBytes: this.#totalBytes, reads };
    client.send(quotaChannel.update.encode(update).length, (session) => session.tracker.updateQuota(session, update));
  }
}
