/**
 * If all nodes that have a segment are slow, no comparison among nodes shows that. So a seeder sends one segment in
 * place of a node, as a probe. Probes load the link of the image store, so they are rare, and a node loses only if the
 * seeder is much faster.
 */
import { freeSeeder } from './choose.ts';
import type { Host, Need, Stream } from './model.ts';
import { rateOf } from './speeds.ts';

/** A node stays a source unless all its streams together are this many times slower than the reader can receive. */
export const SLOW_FACTOR = 4;
/** A reader gets no probe before it has been busy for this time, or if it finishes within the second one anyway. */
export const PROBE_AFTER_MS = 2500;
const MIN_REMAINING_MS = 5000;
/** A download in the background looks slow, because it gives way to each read of a guest. No user waits for it. */
const MIN_BACKGROUND_REMAINING_MS = 300_000;
/** After a probe that the node has passed, the whole cluster makes none for this time. */
const CLUSTER_GAP_MS = 3000;
/** A node sends this many segments between two of its probes, unless that takes longer than the maximum time. */
const GAP_SEGMENTS = 128;
const MAX_GAP_MS = 600_000;
/** One small segment measures mostly the latency of a busy seeder. So that gap begins only after this many bytes. */
const MIN_PROBE_BYTES = 4 * 2 ** 20;
/** The small rest of a segment would measure only the latency of the seeder. */
const MAX_PERMILLE = 500;

export interface Probe {
  readonly need: Need;
  /** The node that the seeder replaces, and its speed in bytes per second. */
  readonly node: Host;
  readonly rate: number;
}

export class SeederProbes {
  /** By their stream from the seeder. */
  readonly #running = new WeakMap<Stream, Probe>();
  /** The slowest node of those that `consider` has seen since the last `startNext`. */
  #slowest: Probe | undefined;
  #nextAtMs = -Infinity;

  /** Makes a stream from a node a candidate for the next probe. */
  consider({ need, source: node, parent }: Stream, nowMs: number): void {
    const { host, segment } = need;
    if (node === undefined || nowMs < Math.max(this.#nextAtMs, node.nextProbeAtMs)) return;
    if (host.busyMs < PROBE_AFTER_MS || segment.rootStreams > 0 || need.permille > MAX_PERMILLE) return;
    // A relay is only as fast as its own source.
    if (parent && parent.source !== node) return;
    // The reader's speed already includes that of a seeder, so a second stream cannot be much faster.
    if (host.receiving.values().some(({ source }) => source?.isRoot === true)) return;
    // After a pause, the current speed of a download in the background is near zero.
    const rate = Math.max(node.sendRate, need.isBackground ? host.peakRate : host.receiveRate);
    const slowestRate = this.#slowest?.rate ?? Infinity;
    if (rate >= slowestRate || freeSeeder(need) === undefined) return;
    // Scenario: "is kept by a download in the background".
    const minRemainingMs = need.isBackground ? MIN_BACKGROUND_REMAINING_MS : MIN_REMAINING_MS;
    if (remainingBytes(host) * 1000 >= rate * minRemainingMs) this.#slowest = { need, node, rate };
  }

  /** Starts the probe of the slowest candidate, if there is one. `move` gives a need a stream from the seeder. */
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

  /** Returns the probe of this stream once, as soon as the seeder has beaten the node. The next probe may follow. */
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
