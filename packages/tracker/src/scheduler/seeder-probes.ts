/**
 * If every node that has a segment is slow, comparing those nodes with each other reveals nothing. As a probe, a seeder
 * therefore sends one segment in place of a node. Probes load the Glance store's link, so they are rare, and a node is
 * replaced only if the seeder is much faster.
 */
import { freeSeeder } from './choose.ts';
import type { Host, Need, Stream } from './model.ts';
import { rateOf } from './speeds.ts';

/**
 * A node remains a source unless all of its streams combined are this many times slower than the reader can receive.
 */
export const SLOW_FACTOR = 4;
/**
 * A reader is probed only after being busy for `PROBE_AFTER_MS`, and not if it will finish within `MIN_REMAINING_MS`
 * anyway.
 */
export const PROBE_AFTER_MS = 2500;
const MIN_REMAINING_MS = 5000;
/**
 * Replaces `MIN_REMAINING_MS` for background downloads, which look slow because they yield to every guest read. No user
 * is waiting for them.
 */
const MIN_BACKGROUND_REMAINING_MS = 300_000;
/** Cluster-wide pause between probes. Skipped after a probe in which the seeder was much faster than the node. */
const CLUSTER_GAP_MS = 3000;
/** A node sends this many segments between probes, unless that takes longer than `MAX_GAP_MS`. */
const GAP_SEGMENTS = 128;
const MAX_GAP_MS = 600_000;
/**
 * One small segment mostly measures a busy seeder's latency, so `GAP_SEGMENTS` applies only after this many bytes were
 * probed.
 */
const MIN_PROBE_BYTES = 4 * 2 ** 20;
/** Streams beyond this point are not probed, because the small remainder would only measure the seeder's latency. */
const MAX_PERMILLE = 500;

export interface Probe {
  readonly need: Need;
  /** The node that the seeder replaces, and the node's rate in bytes per second. */
  readonly node: Host;
  readonly rate: number;
}

export class SeederProbes {
  /** Running probes, keyed by their stream from the seeder. */
  readonly #running = new WeakMap<Stream, Probe>();
  /** The slowest candidate that `consider` has seen since the last `startNext`. */
  #slowest: Probe | undefined;
  #nextAtMs = -Infinity;

  /** Considers a stream from a node as a candidate for the next probe. */
  consider({ need, source: node, parent }: Stream, nowMs: number): void {
    const { host, segment } = need;
    if (node === undefined || nowMs < Math.max(this.#nextAtMs, node.nextProbeAtMs)) return;
    if (host.busyMs < PROBE_AFTER_MS || segment.rootStreams > 0 || need.permille > MAX_PERMILLE) return;
    // Scenario: "keeps the source of a reader that its own download limit holds back".
    if (nowMs - host.throttledAtMs < PROBE_AFTER_MS) return;
    // Skip relays, which can only be as fast as their own source.
    if (parent && parent.source !== node) return;
    // If the reader's rate already includes a stream from a seeder, a second such stream cannot be much faster.
    if (host.receiving.values().some(({ source }) => source?.isRoot === true)) return;
    // Use the peak rate for a background download, because its current rate is near zero after a pause.
    const rate = Math.max(node.sendRate, need.isBackground ? host.peakRate : host.receiveRate);
    const slowestRate = this.#slowest?.rate ?? Infinity;
    if (rate >= slowestRate || freeSeeder(need) === undefined) return;
    // Scenario: "keeps a slow source for a background download".
    const minRemainingMs = need.isBackground ? MIN_BACKGROUND_REMAINING_MS : MIN_REMAINING_MS;
    if (remainingBytes(host) * 1000 >= rate * minRemainingMs) this.#slowest = { need, node, rate };
  }

  /** Starts a probe for the slowest candidate, if any. `move` reassigns a need's stream to the seeder. */
  startNext(move: (need: Need, seeder: Host) => Stream | undefined, nowMs: number): void {
    const probe = this.#slowest;
    this.#slowest = undefined;
    if (probe === undefined || probe.need.stream?.source !== probe.node) return;
    const { need, node, rate } = probe;
    const seeder = freeSeeder(need);
    const stream = seeder && move(need, seeder);
    if (stream === undefined) return;
    this.#running.set(stream, probe);
    this.#nextAtMs = nowMs + CLUSTER_GAP_MS;
    node.probedBytes += need.bytes;
    const gapSegments = node.probedBytes < MIN_PROBE_BYTES ? 1 : GAP_SEGMENTS;
    node.nextProbeAtMs = nowMs + Math.min(MAX_GAP_MS, (gapSegments * need.bytes * 1000) / rate);
  }

  /**
   * If the stream is a probe and the seeder has proved much faster than the node, removes and returns the probe. The
   * next probe can then start immediately.
   */
  takeLoser(stream: Stream, nowMs: number): Probe | undefined {
    const probe = this.#running.get(stream);
    if (probe === undefined || rateOf(stream.total) <= SLOW_FACTOR * probe.rate) return undefined;
    this.#running.delete(stream);
    probe.node.nextProbeAtMs = nowMs;
    this.#nextAtMs = nowMs;
    return probe;
  }
}

function remainingBytes({ needs }: Host): number {
  return needs.values().reduce((sum, { bytes, share, permille }) => sum + bytes * share * (1 - permille / 1000), 0);
}
