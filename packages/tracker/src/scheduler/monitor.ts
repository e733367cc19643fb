/**
 * Finds slow hosts, and takes streams away from them. It compares speeds only with speeds that it has measured.
 * Each rule here, in `leaves.ts` and in `first-readers.ts` names a scenario: a test that fails without the rule.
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

/** A host that does not name a stream for this long does not run it. */
const SILENT_MS = 5000;
/** The cluster is overloaded for `lastsMs` if most readers, and at least `minReaders`, report late. */
const OVERLOAD = { minReaders: 4, lastsMs: 15_000, timeoutMs: 30_000 };
/** A node has sent a segment well if it has reached this part of the usual speed of a stream. */
const GOOD_FACTOR = 0.75;
/** Downloads in the background keep a hopeless source for this time. Their own host is often the cause. */
const BACKGROUND_PATIENCE_MS = 15_000;
const COMPLETE_PERMILLE = 1000;

export class Monitor {
  readonly #table: StreamTable;
  readonly #reputation: Reputation;
  readonly #speeds = new Speeds();
  readonly #probes = new SeederProbes();
  readonly #firstReaders: FirstReaders;
  readonly #leaves: Leaves;
  /** The last check at which most sources were slow. */
  #clusterSlowAtMs = -Infinity;
  #overloadedUntilMs = -Infinity;
  /** After this much lag a stream moves to another node. */
  #moveMs = Infinity;

  constructor(table: StreamTable, reputation: Reputation) {
    this.#table = table;
    this.#reputation = reputation;
    this.#firstReaders = new FirstReaders(table.origin);
    this.#leaves = new Leaves(table, (need, nowMs) => this.#move(need, otherSource(need), nowMs));
  }

  /** Records a report of the stream's host. */
  advance(stream: Stream, permille: number, nowMs: number): void {
    const usualRate = this.#speeds.usual / STREAMS;
    recordProgress(stream, { permille, usualRate, nowMs });
    if (permille === COMPLETE_PERMILLE) this.#creditSource(stream, usualRate, nowMs);
    const lost = this.#probes.takeLoser(stream, nowMs);
    if (lost !== undefined) this.#replaceSlowNodes(stream, lost, nowMs);
  }

  /** Call it every `REPORT_MS`. */
  check(elapsedMs: number, nowMs: number): void {
    const hosts = [...this.#table.hosts.values()];
    this.#speeds.measure(hosts, elapsedMs);
    setRootSlots(this.#table);
    this.#moveMs = lagToMoveMs(this.#speeds.usual);
    // While most sources are slow, no host is to blame.
    // Scenario: "repeats nothing if all nodes are busy".
    if (areMostSourcesSlow(hosts)) this.#clusterSlowAtMs = nowMs;
    if (areMostReadersLate(hosts)) this.#overloadedUntilMs = nowMs + OVERLOAD.lastsMs;
    for (const host of hosts) this.#checkReader(host, elapsedMs, nowMs);
    for (const stream of hosts.flatMap((host) => [...host.receiving]))
      if (!stream.isBroken && stream.need.stream === stream) this.#checkStream(stream, nowMs);
    // Scenario: "hosts is replaced by the seeder".
    this.#probes.startNext((need, seeder) => this.#move(need, seeder, nowMs), nowMs);
  }

  #checkReader(host: Host, elapsedMs: number, nowMs: number): void {
    this.#leaves.review(host, this.#speeds, nowMs);
    // Time in which the tracker has not run is no silence of the host.
    // Scenario: "lets a new tracker adopt the running streams".
    for (const stream of host.receiving) stream.silentMs += Math.min(elapsedMs, LATE_MS);
    const mayBlame = this.#clusterSlowAtMs < nowMs && this.#overloadedUntilMs <= nowMs;
    if (mayBlame && host.leafUntilMs === 0 && isSlowReader(host, this.#moveMs)) this.#leaves.add(host, nowMs);
  }

  /** Applies the first rule that fits. */
  #checkStream(stream: Stream, nowMs: number): void {
    const { need, source, silentMs, stall } = stream;
    // Scenario: "finds a stream whose relay has stopped before the takeover".
    if (isOrphan(stream, nowMs)) return this.#table.break(stream);
    // In an overloaded cluster the next host would be no faster, and a root would send the bytes again.
    // Scenario: "keeps its stream for half a minute if most readers are late too".
    if (nowMs < this.#overloadedUntilMs && Math.max(silentMs, stall.ms) < OVERLOAD.timeoutMs) return;
    // Scenario: "cannot leave a host waiting for a stream that it does not run".
    if (silentMs >= SILENT_MS) return this.#dismiss(need, nowMs);
    // Scenario: "is replaced within a second if it stalls".
    if (this.#move(need, replaceStalled(stream, nowMs), nowMs)) return;
    if (this.#firstReaders.delaysOthers(stream, this.#moveMs, nowMs)) return this.#dismiss(need, nowMs);
    if (source?.isRoot !== true) this.#checkSource(stream, nowMs);
  }

  /** Moves a stream away from a node that sends it slowly. */
  #checkSource(stream: Stream, nowMs: number): void {
    const { need, source, lag } = stream;
    // Scenario: "is kept by a download in the background that stands still".
    const isHopeless = this.#isHopeless(stream, nowMs) && !mayWait(stream);
    // Scenario: "is replaced by other nodes".
    const isLagging = lag.ms >= this.#moveMs && this.#clusterSlowAtMs < nowMs;
    const other = isHopeless || isLagging ? otherSource(need) : undefined;
    if (other === undefined && !(isHopeless && hasFallback(need))) return this.#probes.consider(stream, nowMs);
    // This comes before the new stream, whose start decides whether the host is still a relay.
    need.failures += 1;
    // Scenario: "that stops in the middle of a tree loses its own readers".
    if (need.failures >= MAX_FAILURES) this.#table.breakReaders(need.host, need.segment);
    if (other === undefined) this.#table.break(stream);
    else this.#move(need, other, nowMs);
    if (source === undefined) return;
    if (isHopeless) return this.#giveUp(source, need.host, nowMs);
    // Scenario: "is hardly delayed by hosts with".
    source.slots = Math.max(1, source.slots - 1);
  }

  /** Whether the source is so slow that even a root should replace it. */
  #isHopeless({ need, lag, stall }: Stream, nowMs: number): boolean {
    // Scenario: "does not keep a single host from the origin".
    if (stall.ms >= STALL.ms) return true;
    // Lag from a time in which most sources were slow does not count.
    // Scenario: "repeats nothing if all nodes are busy".
    const ownLagMs = Math.min(lag.ms, nowMs - this.#clusterSlowAtMs);
    // A reader that has never been much faster may have a slow link.
    // Scenario: "keeps its only node, although it lags".
    const wasMuchFaster = need.host.peakRate > SLOW_FACTOR * STREAMS * rateOf(lag);
    // Scenario: "costs at most 12 s, or four times the time".
    return ownLagMs >= this.#moveMs + GIVE_UP_MS && wasMuchFaster;
  }

  /** Notes how fast a source has sent a whole stream. */
  #creditSource({ need, source, total }: Stream, usualRate: number, nowMs: number): void {
    if (source === undefined) return;
    const rate = rateOf(total);
    if (source.isRoot) {
      source.lastSent = { reader: need.host.peer, rate, atMs: nowMs };
    } else if (rate >= GOOD_FACTOR * usualRate) {
      // Scenario: "accuses its sources".
      source.complaints.clear();
      // Scenario: "does not cost its honest sources their slots for ever".
      source.slots = Math.min(STREAMS, source.slots + 1);
    }
  }

  /**
   * The seeder of this stream has been much faster than the node that it replaced.
   * Scenario: "costs at most 12 s, or four times the time". It needs each of the three steps.
   */
  #replaceSlowNodes(stream: Stream, lost: Probe, nowMs: number): void {
    const { host, segment } = stream.need;
    // The comparison was with all streams of the reader together, so its other sources are as slow.
    const others = [...host.receiving].filter((each) => each.total.ms >= PROBE_AFTER_MS && !each.parent);
    for (const node of new Set([lost.node, ...others.map((each) => each.source)]))
      if (node?.isRoot === false) this.#giveUp(node, host, nowMs);
    // Other readers of this segment get no comparison of their own, because it leaves the seeder only once.
    for (const other of segment.streams.values().take(STREAMS + 1)) {
      const isSlow = other !== stream && !other.parent && rateOf(other.total) <= SLOW_FACTOR * lost.rate;
      if (isSlow && canFeed(host, other.need)) this.#move(other.need, host, nowMs);
    }
  }

  #giveUp(source: Host, reader: Host, nowMs: number): void {
    // Scenario: "hosts is replaced by the seeder".
    this.#reputation.avoid(source, reader, nowMs + AVOID_MS);
    // Scenario: "stays set aside when it connects again".
    this.#reputation.complain(source, reader, 'sends too slowly', nowMs);
  }

  /** Takes the stream from a host that does not run it properly. */
  #dismiss(need: Need, nowMs: number): void {
    this.#table.cancel(need);
    // As a leaf, the host gets the segment after the others.
    // Scenario: "that is dismissed does not become the first reader again".
    this.#leaves.add(need.host, nowMs);
  }

  #move(need: Need, source: Host | undefined, nowMs: number): Stream | undefined {
    return source && this.#table.start(need, source.peer, takesWhole({ need, source }), nowMs);
  }
}

/** Whether no user waits for the segment of this slow stream, which has not been slow for long. */
function mayWait({ need: { segment }, lag, stall }: Stream): boolean {
  if (Math.max(lag.ms, stall.ms) >= BACKGROUND_PATIENCE_MS) return false;
  const readers = [...segment.streams.values()].map(({ need }) => need);
  return [...readers, ...segment.all.waiting].every(({ isBackground }) => isBackground);
}

/** An adopted stream may read from a relay whose own stream ended before this tracker took over. */
function isOrphan({ isWhole, source, parent, need: { segment } }: Stream, nowMs: number): boolean {
  if (!isWhole || source === undefined || parent !== undefined) return false;
  const hasSentItsState = nowMs - source.joinedAtMs >= REPORT_MS / 2;
  return hasSentItsState && !holds(source, segment.pack.id, segment.index);
}

/**
 * Whether a root, or a node with a part of the segment, can take over. Otherwise even a stalled source is kept.
 * Scenario: "is used again at once when it recovers".
 * Scenario: "leaves a silent source for a node that has only a part of the segment".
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
