/** A leaf is a host that receives slowly. It passes a segment on only when it has all of it, so it delays no host. */
import type { Host, Need } from './model.ts';
import { LATE_MS } from './progress.ts';
import type { Speeds } from './speeds.ts';
import type { StreamTable } from './stream-table.ts';

const LEAF_MS = 3000;
/** A leaf stays one while it receives less than this part of the current speed of other hosts. */
const SLOW_PART = 0.5;
/** A leaf is released early if it has this part of the usual speed, and has not been slow for this time. */
const RECOVERED = { part: 0.7, afterMs: 1000 };
/** If this many different sources lag, their reader is the cause. */
const MIN_LAGGING_SOURCES = 3;

/** `moveMs`: the lag after which a stream moves. */
export function isSlowReader({ receiving }: Host, moveMs: number): boolean {
  // Scenario: "that never reports delays a small image only briefly".
  if (receiving.values().some(({ silentMs }) => silentMs >= moveMs + LATE_MS)) return true;
  // Scenario: "becomes a leaf if all its sources seem to lag".
  const lagging = [...receiving].filter(({ lag }) => lag.ms >= moveMs);
  return new Set(lagging.map(({ from }) => from)).size >= MIN_LAGGING_SOURCES;
}

export class Leaves {
  readonly #table: StreamTable;
  readonly #moveElsewhere: (need: Need, nowMs: number) => void;

  /** `moveElsewhere` gives a need a stream from another node, if there is one. */
  constructor(table: StreamTable, moveElsewhere: (need: Need, nowMs: number) => void) {
    this.#table = table;
    this.#moveElsewhere = moveElsewhere;
  }

  add(host: Host, nowMs: number): void {
    this.#set(host, nowMs + LEAF_MS);
    // Scenario: "that never reports delays a small image only briefly".
    if (!host.isRoot) for (const { need } of host.sending) this.#moveElsewhere(need, nowMs);
  }

  /** Decides whether a leaf stays one. */
  review(host: Host, { current, usual }: Speeds, nowMs: number): void {
    if (host.leafUntilMs === 0) return;
    // Scenario: "stays a leaf while it is slow".
    if (host.receiving.size > 0 && host.receiveRate < SLOW_PART * current) host.leafUntilMs = nowMs + LEAF_MS;
    // Scenario: "passes segments on again soon after it has recovered".
    const wasSlowAtMs = host.leafUntilMs - LEAF_MS;
    const hasRecovered = host.receiveRate > RECOVERED.part * usual && nowMs - wasSlowAtMs > RECOVERED.afterMs;
    if (hasRecovered || host.leafUntilMs <= nowMs) this.#set(host, 0);
  }

  #set(host: Host, untilMs: number): void {
    host.leafUntilMs = untilMs;
    if (!host.isRoot) for (const { need } of host.receiving) this.#table.refresh(host, need.segment);
  }
}
