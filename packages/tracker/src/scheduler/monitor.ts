/**
 * Detects slow hosts and reassigns their streams. Speeds are only ever compared with other measured speeds.
 *
 * Each rule here, in `leaves.ts` and in `first-readers.ts` cites a scenario: the name of a test that fails without the
 * rule.
 */
import { REPORT_MS } from '../segments/segment-messages.ts';
import { lastHolder, otherSource, takesWhole } from './choose.ts';
import { FirstReaders } from './first-readers.ts';
import { isSlowReader, Leaves } from './leaves.ts';
import { STREAMS, canFeed, holds } from './model.ts';
import type { Host, Need, Stream } from './model.ts';
import { GIVE_UP_MS, LATE_MS, lagToMoveMs, recordProgress, STALL } from './progress.ts';
import { AVOID_MS } from './reputation.ts';
import type { Reputation } from './reputation.ts';
import { PROBE_AFTER_MS, SeederProbes, SLOW_FACTOR } from './seeder-probes.ts';
import type { Probe } from './seeder-probes.ts';
import { Speeds, rateOf, setRootSlots } from './speeds.ts';
import { MAX_FAILURES, type StreamTable } from './stream-table.ts';
import { replaceStalled } from './urgent-stalls.ts';

/** A host that has not reported on a stream for this long is assumed not to be running it. */
const SILENT_MS = 5000;
/**
 * The cluster is considered overloaded for `lastsMs` if most readers, and at least `minReaders`, report late. During
 * that time, silent or stalled streams are kept for up to `timeoutMs`.
 */
const OVERLOAD = { minReaders: 4, lastsMs: 15_000, timeoutMs: 30_000 };
/** A node is credited with a good transfer if it reached this fraction of the typical stream rate. */
const GOOD_FACTOR = 0.75;
/** Background downloads tolerate an unusably slow source for this long, because their own host is often the cause. */
const BACKGROUND_GRACE_MS = 15_000;
const COMPLETE_PERMILLE = 1000;

export class Monitor {
  readonly #table: StreamTable;
  readonly #reputation: Reputation;
  readonly #speeds = new Speeds();
  readonly #probes = new SeederProbes();
  readonly #firstReaders: FirstReaders;
  readonly #leaves: Leaves;
  /** The time of the last check at which most sources were slow. */
  #clusterSlowAtMs = -Infinity;
  #overloadedUntilMs = -Infinity;
  /** The lag after which a stream is reassigned to another node. */
  #moveMs = Infinity;

  constructor(table: StreamTable, reputation: Reputation) {
    this.#table = table;
    this.#reputation = reputation;
    this.#firstReaders = new FirstReaders(table.origin);
    this.#leaves = new Leaves(table, (need, nowMs) => this.#move(need, otherSource(need), nowMs));
  }

  /** Records a progress report from the host that receives the stream. */
  advance(stream: Stream, permille: number, nowMs: number): void {
    const usualRate = this.#speeds.usual / STREAMS;
    recordProgress(stream, { permille, usualRate, nowMs });
    if (permille === COMPLETE_PERMILLE) this.#creditSource(stream, usualRate, nowMs);
    const lost = this.#probes.takeLoser(stream, nowMs);
    if (lost !== undefined) this.#replaceSlowNodes(stream, lost, nowMs);
  }

  /** Call this every `REPORT_MS`. */
  check(elapsedMs: number, nowMs: number): void {
    const hosts = [...this.#table.hosts.values()];
    this.#speeds.measure(hosts, elapsedMs);
    setRootSlots(this.#table);
    this.#moveMs = lagToMoveMs(this.#speeds.usual);
    // While most sources are slow, no individual host is penalized.
    // Scenario: "avoids resending segments from the seeder if all nodes are busy".
    if (areMostSourcesSlow(hosts)) this.#clusterSlowAtMs = nowMs;
    if (areMostReadersLate(hosts)) this.#overloadedUntilMs = nowMs + OVERLOAD.lastsMs;
    for (const host of hosts) this.#checkReader(host, elapsedMs, nowMs);
    for (const stream of hosts.flatMap((host) => [...host.receiving]))
      if (!stream.isBroken && stream.need.stream === stream) this.#checkStream(stream, nowMs);
    // Scenario: "falls back to the seeder if a node sends only".
    this.#probes.startNext((need, seeder) => this.#move(need, seeder, nowMs), nowMs);
  }

  #checkReader(host: Host, elapsedMs: number, nowMs: number): void {
    this.#leaves.review(host, this.#speeds, nowMs);
    // Time during which the tracker itself was not running does not count as silence from the host.
    // Scenario: "lets a new tracker adopt the running streams".
    for (const stream of host.receiving) stream.silentMs += Math.min(elapsedMs, LATE_MS);
    const canPenalize = this.#clusterSlowAtMs < nowMs && this.#overloadedUntilMs <= nowMs;
    if (canPenalize && host.leafUntilMs === 0 && isSlowReader(host, this.#moveMs)) this.#leaves.add(host, nowMs);
  }

  /** Applies the first matching rule. */
  #checkStream(stream: Stream, nowMs: number): void {
    const { need, source, silentMs, stall } = stream;
    // Scenario: "detects an adopted stream whose relay stopped before a tracker takeover".
    if (isOrphan(stream, nowMs)) return this.#table.break(stream);
    // In an overloaded cluster, another host would be no faster, and a root would have to resend the data.
    // Scenario: "keeps the stream of a silent reader for 30 s if most readers report late".
    if (nowMs < this.#overloadedUntilMs && Math.max(silentMs, stall.ms) < OVERLOAD.timeoutMs) return;
    // Scenario: "reassigns a stream that the host is not running".
    if (silentMs >= SILENT_MS) return this.#dismiss(need, nowMs);
    // Scenario: "replaces a stalled urgent source within a second".
    if (this.#move(need, replaceStalled(stream, nowMs), nowMs)) return;
    if (this.#firstReaders.delaysOthers(stream, this.#moveMs, nowMs)) return this.#dismiss(need, nowMs);
    if (source?.isRoot !== true) this.#checkSource(stream, nowMs);
  }

  /** Reassigns a stream whose source node is sending slowly. */
  #checkSource(stream: Stream, nowMs: number): void {
    const { need, source, lag } = stream;
    // Scenario: "keeps the source of a background download that stalls".
    const isUnusable = this.#isUnusable(stream, nowMs) && !mayWait(stream);
    // Scenario: "replaces a slow source with other nodes".
    const isLagging = lag.ms >= this.#moveMs && this.#clusterSlowAtMs < nowMs;
    const other = isUnusable || isLagging ? otherSource(need) : undefined;
    if (other === undefined && !(isUnusable && hasFallback(need))) return this.#probes.consider(stream, nowMs);
    // Count the failure first, because starting the new stream determines whether the host can still relay.
    need.failures += 1;
    // Scenario: "reassigns the downstream readers of a relay that stops in the middle of a tree".
    if (need.failures >= MAX_FAILURES) this.#table.breakReaders(need.host, need.segment);
    if (other === undefined) this.#table.break(stream);
    else this.#move(need, other, nowMs);
    if (source === undefined) return;
    if (isUnusable) return this.#giveUp(source, need.host, nowMs);
    // Scenario: "barely delays the other hosts if two hosts have slow links".
    source.slots = Math.max(1, source.slots - 1);
  }

  /** Whether the source is so slow that it should be replaced even by a root (a seeder or the origin). */
  #isUnusable({ need, lag, stall }: Stream, nowMs: number): boolean {
    // Scenario: "keeps the source of a reader that its own download limit holds back".
    if (nowMs - need.host.throttledAtMs < STALL.ms) return false;
    // Scenario: "lets a single host fall back to the origin despite a malicious host".
    if (stall.ms >= STALL.ms) return true;
    // Ignore lag accumulated while most sources were slow.
    // Scenario: "avoids resending segments from the seeder if all nodes are busy".
    const ownLagMs = Math.min(lag.ms, nowMs - this.#clusterSlowAtMs);
    // If the reader has never been much faster, its own link may be the bottleneck.
    // Scenario: "keeps the only source node of a reader that lags because of its own slow link".
    const wasMuchFaster = need.host.peakRate > SLOW_FACTOR * STREAMS * rateOf(lag);
    // Scenario: "limits the cost of slow sources to 12 s or 4x the ideal time".
    return ownLagMs >= this.#moveMs + GIVE_UP_MS && wasMuchFaster;
  }

  /** Records how fast a source sent a completed stream. */
  #creditSource({ need, source, total }: Stream, usualRate: number, nowMs: number): void {
    if (source === undefined) return;
    const rate = rateOf(total);
    if (source.isRoot) {
      source.lastSent = { reader: need.host.peer, rate, atMs: nowMs };
    } else if (rate >= GOOD_FACTOR * usualRate) {
      // Scenario: "falsely reports its sources as corrupt".
      source.complaints.clear();
      // Scenario: "restores the upload slots that honest sources lost to a slow reader".
      source.slots = Math.min(STREAMS, source.slots + 1);
    }
  }

  /**
   * Called when the seeder that sends this probe stream has proved much faster than the node that it replaced. The test
   * needs all three steps below.
   * Scenario: "limits the cost of slow sources to 12 s or 4x the ideal time".
   */
  #replaceSlowNodes(stream: Stream, lost: Probe, nowMs: number): void {
    const { host, segment } = stream.need;
    // The probe was compared with all of the reader's streams combined, so its other sources are just as slow.
    const others = [...host.receiving].filter((each) => each.total.ms >= PROBE_AFTER_MS && !each.parent);
    for (const node of new Set([lost.node, ...others.map((each) => each.source)]))
      if (node?.isRoot === false) this.#giveUp(node, host, nowMs);
    // Other readers of this segment are not probed separately, because the seeder sends each segment only once.
    for (const other of segment.streams.values().take(STREAMS + 1)) {
      const isSlow = other !== stream && !other.parent && rateOf(other.total) <= SLOW_FACTOR * lost.rate;
      if (isSlow && canFeed(host, other.need)) this.#move(other.need, host, nowMs);
    }
  }

  #giveUp(source: Host, reader: Host, nowMs: number): void {
    // Scenario: "falls back to the seeder if a node sends only".
    this.#reputation.avoid(source, reader, nowMs + AVOID_MS);
    // Scenario: "keeps a malicious host suspended when it reconnects".
    this.#reputation.complain(source, reader, 'sends too slowly', nowMs);
  }

  /** Cancels the stream of a reader that is not running it properly. */
  #dismiss(need: Need, nowMs: number): void {
    this.#table.cancel(need);
    // Demote the host to a leaf, so that it receives the segment after the other hosts.
    // Scenario: "does not make a dismissed slow reader the first reader again".
    this.#leaves.add(need.host, nowMs);
  }

  #move(need: Need, source: Host | undefined, nowMs: number): Stream | undefined {
    return source && this.#table.start(need, source.peer, takesWhole({ need, source }), nowMs);
  }
}

/**
 * Whether a slow stream can be tolerated: only background fetches need its segment, and it has not been slow for long.
 */
function mayWait({ need: { segment }, lag, stall }: Stream): boolean {
  if (Math.max(lag.ms, stall.ms) >= BACKGROUND_GRACE_MS) return false;
  const readers = [...segment.streams.values()].map(({ need }) => need);
  return [...readers, ...segment.all.waiting].every(({ isBackground }) => isBackground);
}

/** Whether an adopted stream reads from a relay whose own incoming stream ended before this tracker took over. */
function isOrphan({ isWhole, source, parent, need: { segment } }: Stream, nowMs: number): boolean {
  if (!isWhole || source === undefined || parent !== undefined) return false;
  const hasSentItsState = nowMs - source.joinedAtMs >= REPORT_MS / 2;
  return hasSentItsState && !holds(source, segment.pack.id, segment.index);
}

/**
 * Whether a root or a partial holder can take over the stream. If not, even a stalled source is kept.
 * Scenario: "resumes reading from the only source as soon as it recovers".
 * Scenario: "replaces a silent source with a node that has only part of the segment".
 */
function hasFallback(need: Need): boolean {
  return need.segment.seeders.size > 0 || need.hasOrigin || lastHolder(need) !== undefined;
}

function areMostSourcesSlow(hosts: readonly Host[]): boolean {
  const senders = hosts.filter(({ sending }) => sending.size > 0);
  const slow = senders.filter(({ sending }) => sending.values().some(({ lag }) => lag.ms > 0));
  return slow.length >= 2 && slow.length > senders.length / 2;
}

function areMostReadersLate(hosts: readonly Host[]): boolean {
  const readers = hosts.filter(({ receiving }) => receiving.size > 0);
  const late = readers.filter(({ receiving }) => receiving.values().some(({ silentMs }) => silentMs >= LATE_MS));
  return late.length >= OVERLOAD.minReaders && late.length > readers.length / 2;
}
