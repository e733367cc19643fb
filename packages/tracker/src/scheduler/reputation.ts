import { STREAMS } from './model.ts';
import type { Host } from './model.ts';
import type { StreamTable } from './stream-table.ts';

/** How long a reader avoids a failed source, and how long a complaint remains valid. */
export const AVOID_MS = 30_000;
/** How long a source is suspended. Each repeat offense doubles the time, up to 16x. */
const SUSPENSION_MS = 15_000;
const MAX_AVOIDED = 64;

/** Tracks the sources that each reader avoids, and those that are suspended cluster-wide. All penalties expire. */
export class Reputation {
  /**
   * Keyed by peer ID, so reconnecting does not lift a suspension. Entries outlive the suspension to count repeat
   * offenses.
   */
  readonly offenders: Map<string, { reason: string; untilMs: number; offenses: number }> = new Map();
  readonly #table: StreamTable;

  constructor(table: StreamTable) {
    this.#table = table;
  }

  avoid(source: Host, reader: Host, untilMs: number): void {
    if (reader.avoided.size >= MAX_AVOIDED) for (const old of reader.avoided.keys().take(1)) reader.avoided.delete(old);
    reader.avoided.set(source.peer, untilMs);
    for (const stream of source.isRoot ? [] : reader.receiving) if (stream.source === source) this.#table.break(stream);
  }

  /**
   * Suspends the source once two readers have complained. Complaints from a reader that fails with many sources are
   * ignored, because the reader itself is the likely cause.
   */
  complain(source: Host, reader: Host, reason: string, nowMs: number): void {
    const unconfirmed = [...reader.avoided.keys()].filter((peer) => !this.offenders.has(peer));
    if (source.isRoot || source.isSuspended || reader.isSuspended || unconfirmed.length > STREAMS) return;
    const offenses = this.offenders.get(source.peer)?.offenses ?? 0;
    if (source.complaints.set(reader.peer, nowMs + AVOID_MS).size < 2) return;
    const untilMs = nowMs + SUSPENSION_MS * 2 ** Math.min(offenses, 4);
    this.offenders.set(source.peer, { reason, untilMs, offenses: offenses + 1 });
    source.complaints.clear();
    this.apply(source, nowMs);
  }

  expire(nowMs: number): void {
    for (const [peer, { untilMs }] of this.offenders) if (untilMs + 4 * AVOID_MS < nowMs) this.offenders.delete(peer);
    for (const host of this.#table.hosts.values()) {
      for (const expiries of [host.avoided, host.stalledPeers, host.complaints])
        for (const [key, untilMs] of expiries) if (untilMs <= nowMs) expiries.delete(key);
      this.apply(host, nowMs);
    }
  }

  /** Suspends or reinstates the host according to its entry in `offenders`. */
  apply(host: Host, nowMs: number): void {
    const offender = this.offenders.get(host.peer);
    const isSuspended = !host.isRoot && offender !== undefined && offender.untilMs > nowMs;
    if (isSuspended === host.isSuspended) return;
    host.isSuspended = isSuspended;
    if (isSuspended) for (const stream of host.sending) this.#table.break(stream);
    for (const { holders, segments } of this.#table.packs.values())
      if (holders.has(host)) for (const segment of segments.values()) this.#table.refresh(host, segment);
    for (const { need } of host.receiving) this.#table.refresh(host, need.segment);
  }
}
