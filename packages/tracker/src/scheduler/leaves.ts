/**
 * How long a host remains a leaf after it was last slow. A leaf receives slowly, so to avoid delaying other hosts, it
 * serves only complete segments and does not relay.
 */
import type { Host, Need } from './model.ts';
import { LATE_MS } from './progress.ts';
import type { Speeds } from './speeds.ts';
import type { StreamTable } from './stream-table.ts';

const LEAF_MS = 3000;
/** A host remains a leaf while it receives at less than this fraction of the other hosts' current rate. */
const SLOW_FRACTION = 0.5;
/**
 * A host stops being a leaf early once it reaches `fraction` of the typical rate and has not been slow for `afterMs`.
 */
const RECOVERED = { fraction: 0.7, afterMs: 1000 };
/** If this many different sources lag for the same reader, the reader is considered the cause. */
const MIN_LAGGING_SOURCES = 3;

/** `moveMs` is the lag after which a stream is reassigned. */
export function isSlowReader({ receiving }: Host, moveMs: number): boolean {
  // Scenario: "delays a small image only briefly if one reader never reports progress".
  if (receiving.values().some(({ silentMs }) => silentMs >= moveMs + LATE_MS)) return true;
  // Scenario: "demotes a reader to a leaf if all of its sources appear to lag".
  const lagging = [...receiving].filter(({ lag }) => lag.ms >= moveMs);
  return new Set(lagging.map(({ from }) => from)).size >= MIN_LAGGING_SOURCES;
}

export class Leaves {
  readonly #table: StreamTable;
  readonly #moveElsewhere: (need: Need, nowMs: number) => void;

  /** `moveElsewhere` reassigns a need's stream to another node, if one is available. */
  constructor(table: StreamTable, moveElsewhere: (need: Need, nowMs: number) => void) {
    this.#table = table;
    this.#moveElsewhere = moveElsewhere;
  }

  add(host: Host, nowMs: number): void {
    this.#set(host, nowMs + LEAF_MS);
    // Scenario: "delays a small image only briefly if one reader never reports progress".
    if (!host.isRoot) for (const { need } of host.sending) this.#moveElsewhere(need, nowMs);
  }

  /** Decides whether a host should remain a leaf. */
  review(host: Host, { current, usual }: Speeds, nowMs: number): void {
    if (host.leafUntilMs === 0) return;
    // Scenario: "treats a reader as a leaf for as long as it is slow".
    if (host.receiving.size > 0 && host.receiveRate < SLOW_FRACTION * current) host.leafUntilMs = nowMs + LEAF_MS;
    // Scenario: "lets a reader relay segments again soon after its source recovers".
    const wasSlowAtMs = host.leafUntilMs - LEAF_MS;
    const hasRecovered = host.receiveRate > RECOVERED.fraction * usual && nowMs - wasSlowAtMs > RECOVERED.afterMs;
    if (hasRecovered || host.leafUntilMs <= nowMs) this.#set(host, 0);
  }

  #set(host: Host, untilMs: number): void {
    host.leafUntilMs = untilMs;
    if (!host.isRoot) for (const { need } of host.receiving) this.#table.refresh(host, need.segment);
  }
}
