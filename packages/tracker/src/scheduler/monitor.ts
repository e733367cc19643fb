import { REPORT_MS, WHOLE_SHARE } from '../segments/segment-messages.ts';
import { lastHolder, otherSource, takesWhole } from './choose.ts';
import { STREAMS, canFeed, holds, isUrgentPart } from './model.ts';
import type { Host, Need, Stream } from './model.ts';
import type { StreamTable } from './stream-table.ts';
import { AVOID_MS } from './reputation.ts';
import type { Reputation } from './reputation.ts';
import { PROBE_AFTER_MS, SeederProbes, SLOW_FACTOR } from './seeder-probes.ts';
import type { Probe } from './seeder-probes.ts';
import { Speeds, rateOf, setRootSlots } from './speeds.ts';
import { replaceStalled, URGENT_STALL } from './urgent-stalls.ts';

/** A stream lags below this part of the usual speed of a stream. */
const LAG_FACTOR = 0.4;
/** After this much lag a stream moves to another node, which costs little. */
const MOVE_MS = 450;
/** After this much more, a reader of a root is replaced, and a source is given up. Both can cost the root's link. */
const REPLACE_MS = 1000;
const GIVE_UP_MS = 2500;
/** A stream that gains less than this part of its segment in this time has stalled, however fast others are. */
const STALL = { ms: 5000, part: 0.02 };
/** A host that does not name a stream for this long does not run it. */
const SILENT_MS = 5000;
/**
 * The cluster is overloaded if most readers, and at least this many machines, report late. For `lastsMs` only streams
 * that have stood still for `timeoutMs` are then taken away: the next host would be no faster, and a root would send
 * the bytes again.
 */
const OVERLOAD = { minMachines: 4, lateMs: 2 * REPORT_MS, lastsMs: 15_000, timeoutMs: 30_000 };
/** Hosts pass bytes on in blocks of this size, so progress comes in steps. */
const BLOCK_BYTES = 256 * 1024;
const LEAF_MS = 3000;
/** The first readers of a segment are replaced on trial if they gain less than this part in `STALL.ms`. */
const TRIAL = { part: 0.3, everyMs: 60_000 };

/** An adopted stream may read from a relay whose own stream ended before this tracker took over. */
function isOrphan({ isWhole, source, parent, need: { segment } }: Stream, nowMs: number): boolean {
  if (!isWhole || source === undefined || parent !== undefined || nowMs - source.joinedAtMs < REPORT_MS / 2)
    return false;
  return !holds(source, segment.pack.id, segment.index);
}

function isOverloaded(hosts: readonly Host[]): boolean {
  const readers = new Set<string>();
  const late = new Set<string>();
  for (const { machine, receiving } of hosts) {
    if (receiving.size > 0) readers.add(machine);
    if (receiving.values().some(({ silentMs }) => silentMs >= OVERLOAD.lateMs)) late.add(machine);
  }
  return late.size >= OVERLOAD.minMachines && late.size > readers.size / 2;
}

/** Finds slow hosts, and takes streams away from them. It compares speeds only with speeds that it has measured. */
export class Monitor {
  readonly #table: StreamTable;
  readonly #reputation: Reputation;
  readonly #speeds = new Speeds();
  /** The last check at which most sources were slow, so that none of them was to blame. */
  #clusterSlowAtMs = -Infinity;
  #overloadedUntilMs = -Infinity;
  #moveMs = Infinity;
  readonly #probes = new SeederProbes();
  #trialAtMs = -Infinity;

  constructor(table: StreamTable, reputation: Reputation) {
    this.#table = table;
    this.#reputation = reputation;
  }

  /** Records a report of the stream's host. */
  advance(stream: Stream, permille: number, nowMs: number): void {
    const { need, parent, total, lag, stall, urgentStall, source } = stream;
    const { host } = need;
    const size = need.bytes * Math.max(1 / WHOLE_SHARE, (stream.isWhole ? 1 : need.share) - need.storedShare);
    const bytes = (Math.max(0, permille - need.permille) * size) / 1000;
    const elapsedMs = nowMs - stream.reportedAtMs;
    if (bytes > 0) need.segment.pack.advancedAtMs = nowMs;
    host.receivedBytes += bytes;
    if (source !== undefined) source.sentBytes += bytes;
    need.permille = Math.max(need.permille, permille);
    stream.reportedAtMs = nowMs;
    stream.silentMs = 0;
    for (const span of [total, lag, stall, urgentStall]) {
      // A late report says little about the source: the tracker or the reader has not run.
      span.ms += span === total ? elapsedMs : Math.min(elapsedMs, 2 * REPORT_MS);
      span.bytes += bytes;
    }
    const isBehind = parent === undefined || parent.need.permille - permille > 100;
    const usualRate = (host.leafUntilMs === 0 ? this.#speeds.usual : host.receiveRate) / STREAMS;
    if (!isBehind || rateOf(lag) >= LAG_FACTOR * usualRate) {
      lag.ms = 0;
      lag.bytes = 0;
    }
    if (!isBehind || stall.bytes >= STALL.part * size) {
      stall.ms = 0;
      stall.bytes = 0;
    }
    if (urgentStall.bytes >= Math.min(URGENT_STALL.bytes, URGENT_STALL.part * size)) {
      urgentStall.ms = 0;
      urgentStall.bytes = 0;
    }
    if (permille === 1000 && source?.isRoot === false && rateOf(total) >= 0.75 * usualRate) {
      source.complaints.clear();
      if (source.leafUntilMs === 0) source.slots = Math.min(STREAMS, source.slots + 1);
    }
    if (permille === 1000 && source?.isRoot === true)
      source.lastSent = { machine: host.machine, rate: rateOf(total), atMs: nowMs };
    const lost = this.#probes.takeLoser(stream, nowMs);
    if (lost !== undefined) this.#replaceSlowNodes(stream, lost, nowMs);
  }

  /** The seeder of this stream has been much faster than the node that it replaced. */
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

  /** Call it every `REPORT_MS`. */
  check(elapsedMs: number, nowMs: number): void {
    const hosts = [...this.#table.hosts.values()];
    this.#speeds.measure(hosts, elapsedMs);
    setRootSlots(this.#table);
    this.#moveMs = Math.max(MOVE_MS, (3 * BLOCK_BYTES * STREAMS * 1000) / this.#speeds.usual);
    const senders = hosts.filter((host) => host.sending.size > 0);
    const slow = senders.filter(({ sending }) => sending.values().some((s) => s.lag.ms > 0 || s.silentMs > REPORT_MS));
    const isClusterSlow = slow.length >= 2 && slow.length > senders.length / 2;
    if (isClusterSlow) this.#clusterSlowAtMs = nowMs;
    if (isOverloaded(hosts)) this.#overloadedUntilMs = nowMs + OVERLOAD.lastsMs;
    const isInOverload = nowMs < this.#overloadedUntilMs;
    for (const host of hosts) {
      if (host.leafUntilMs > 0) this.#checkLeaf(host, nowMs);
      for (const stream of host.receiving) stream.silentMs += Math.min(elapsedMs, 2 * REPORT_MS);
      if (host.leafUntilMs === 0 && !isClusterSlow && !isInOverload && this.#isSlow(host))
        this.#setLeaf(host, nowMs + LEAF_MS, nowMs);
    }
    for (const stream of hosts.flatMap((host) => [...host.receiving])) {
      if (stream.isBroken || stream.need.stream !== stream) continue;
      if (isOrphan(stream, nowMs)) this.#table.break(stream);
      else if (isInOverload && Math.max(stream.silentMs, stream.stall.ms) < OVERLOAD.timeoutMs) continue;
      else if (stream.silentMs >= SILENT_MS) this.#dismiss(stream.need, nowMs);
      else if (this.#move(stream.need, replaceStalled(stream, nowMs), nowMs)) continue;
      else if (!isUrgentPart(stream) && this.#delaysOthers(stream, nowMs)) this.#dismiss(stream.need, nowMs);
      else if (stream.source?.isRoot !== true) this.#checkSource(stream, nowMs);
    }
    this.#probes.startNext((need, seeder) => this.#move(need, seeder, nowMs), nowMs);
  }

  /** The reader is the cause if it is silent, or if three different sources lag. */
  #isSlow({ receiving }: Host): boolean {
    const lagging = [...receiving].filter(({ lag }) => lag.ms >= this.#moveMs);
    const isSilent = receiving.values().some(({ silentMs }) => silentMs >= this.#moveMs + 2 * REPORT_MS);
    return isSilent || new Set(lagging.map(({ from }) => from)).size >= 3;
  }

  #checkLeaf(host: Host, nowMs: number): void {
    const { current, usual } = this.#speeds;
    if (host.receiving.size > 0 && host.receiveRate < current / 2) host.leafUntilMs = nowMs + LEAF_MS;
    const isProven = host.receiveRate > 0.7 * usual && host.leafUntilMs - nowMs < LEAF_MS - REPLACE_MS;
    if (host.leafUntilMs <= nowMs || isProven) this.#setLeaf(host, 0, nowMs);
  }

  #setLeaf(host: Host, untilMs: number, nowMs: number): void {
    host.leafUntilMs = untilMs;
    if (host.isRoot) return;
    host.slots = untilMs === 0 ? STREAMS : 1;
    this.#table.unpark(host);
    for (const { need } of host.receiving) this.#table.refresh(host, need.segment);
    if (untilMs > 0) for (const { need } of host.sending) this.#move(need, otherSource(need), nowMs);
  }

  #checkSource(stream: Stream, nowMs: number): void {
    const { need, source, lag, stall } = stream;
    const { host, segment } = need;
    const mayBlame = this.#clusterSlowAtMs < nowMs && host.leafUntilMs === 0;
    // Time in which most sources were slow does not count, or a busy moment would send their readers to the seeder.
    const ownLagMs = Math.min(lag.ms, nowMs - this.#clusterSlowAtMs);
    // A busy source divides its link among its streams. A reader that has never been faster may have a slow link.
    const sourceRate = rateOf(lag) * Math.max(STREAMS, source?.sending.size ?? 0);
    const isTooSlow = ownLagMs >= this.#moveMs + GIVE_UP_MS && SLOW_FACTOR * sourceRate < host.peakRate;
    const isHopeless = stall.ms >= STALL.ms || (mayBlame && isTooSlow);
    const other = isHopeless || (mayBlame && lag.ms >= this.#moveMs) ? otherSource(need) : undefined;
    if (other === undefined && !(isHopeless && (segment.seeders.size > 0 || need.hasOrigin || lastHolder(need))))
      return this.#probes.consider(stream, nowMs);
    if (++need.failures >= 3) this.#table.breakReaders(host, segment);
    if (other === undefined) this.#table.break(stream);
    this.#move(need, other, nowMs);
    if (source === undefined) return;
    if (isHopeless) return this.#giveUp(source, host, nowMs);
    // A source that is too slow for one stream although it runs well otherwise is of no use.
    if (source.slots === 1 && source.sending.size === 0 && source.leafUntilMs === 0)
      this.#reputation.complain(source, host, 'sends too slowly', nowMs);
    source.slots = Math.max(1, source.slots - 1);
  }

  #giveUp(source: Host, reader: Host, nowMs: number): void {
    this.#reputation.avoid(source, reader, nowMs + AVOID_MS);
    this.#reputation.complain(source, reader, 'sends too slowly', nowMs);
  }

  /**
   * Whether the reader at the top of a tree should be replaced. The limit or a pause can slow its source, so that
   * happens soon only if another reader of the source is much faster.
   */
  #delaysOthers({ need, source, parent, lag, stall, total, silentMs }: Stream, nowMs: number): boolean {
    const { host, segment } = need;
    if (source === undefined || parent !== undefined || (lag.ms + silentMs < MOVE_MS && total.ms < STALL.ms))
      return false;
    if (source.isRoot ? !segment.isShared : !host.sending.values().some((each) => each.need.segment === segment))
      return false;
    const backoff = 2 ** Math.max(0, segment.rootStreams - 1);
    const minMs = (this.#moveMs + (source === this.#table.origin ? GIVE_UP_MS : REPLACE_MS)) * backoff;
    const isLagging = Math.max(lag.ms, silentMs) >= minMs;
    const isLate =
      total.ms >= STALL.ms * backoff && total.bytes < (TRIAL.part * need.bytes * need.share * total.ms) / STALL.ms;
    if (!isLagging && !isLate) return false;
    const others = [...source.sending].filter((other) => other.need.host.machine !== host.machine);
    // A much faster reader may have finished already.
    const { machine, rate = 0, atMs = 0 } = source.lastSent ?? {};
    const lastRate = machine !== host.machine && nowMs - atMs < STALL.ms ? rate : 0;
    const bestRate = Math.max(lastRate, ...others.map((other) => rateOf(other.lag.ms > 0 ? other.lag : other.total)));
    // All readers are equally slow. Only new readers can show whether the source is the cause.
    const isTrial =
      isLate && need.permille < 500 && (nowMs === this.#trialAtMs || nowMs > this.#trialAtMs + TRIAL.everyMs);
    if (isTrial) this.#trialAtMs = nowMs;
    const isSlower = isLagging && rateOf(lag) < LAG_FACTOR * bestRate;
    return isSlower || isTrial || stall.ms >= 1.5 * STALL.ms * backoff;
  }

  /** Takes the stream from a host that does not run it properly. Another host gets the segment first. */
  #dismiss(need: Need, nowMs: number): void {
    this.#table.cancel(need);
    this.#setLeaf(need.host, nowMs + LEAF_MS, nowMs);
  }

  #move(need: Need, source: Host | undefined, nowMs: number): Stream | undefined {
    return source && this.#table.start(need, source.peer, takesWhole({ need, source }), nowMs);
  }
}
