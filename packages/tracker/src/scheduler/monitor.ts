import { REPORT_MS } from '../segments/segment-messages.ts';
import { freeSeeder, otherSource } from './choose.ts';
import type { Choice } from './choose.ts';
import { STREAMS, parentOf, readersOf } from './model.ts';
import type { Host, Need, Stream } from './model.ts';
import type { Registry } from './registry.ts';
import { Speeds, bytesPerPermille, median, rateOf } from './speeds.ts';

/** A stream lags below this part of its share of the usual speed. */
const LAG_FACTOR = 0.4;
/** After this much lag a stream moves to another node, which costs little. */
const MOVE_MS = 450;
/** After this much lag the reader gives up the source, even if the segment must then leave a seeder again. */
const GIVE_UP_MS = 3000;
/** A stream that gains less than `STALL_PERMILLE` in this time has stalled, whatever the speed of other streams. */
const STALL_MS = 5000;
const STALL_PERMILLE = 20;
/** A host that does not name a stream for this long does not run it. */
const SILENT_MS = 5000;
/** Hosts pass bytes on in blocks of this size, so progress comes in steps. */
const BLOCK_BYTES = 256 * 1024;
const LEAF_MS = 5000;
const AVOID_MS = 20_000;
const SET_ASIDE_MS = 15_000;
const MAX_AVOIDED = 64;
/** A host that has read from only one machine for `afterMs` compares it with a seeder, at most once in `everyMs`. */
const PROBE = { afterMs: 2500, everyMs: 60_000, minRemainingMs: 5000, factor: 3 };

/** Finds slow and failing hosts, and takes streams away from them. It judges speeds only against measured speeds. */
export class Monitor {
  readonly #registry: Registry;
  readonly #speeds = new Speeds();
  readonly #assign: (choice: Choice, nowMs: number) => Stream;
  /** Most sources are slow at the moment, so none of them is to blame. */
  #isClusterSlow = false;

  constructor(registry: Registry, assign: (choice: Choice, nowMs: number) => Stream) {
    this.#registry = registry;
    this.#assign = assign;
  }

  /** Records a report of the stream's host. */
  advance(stream: Stream, reported: number, nowMs: number): void {
    const { need } = stream;
    const permille = Math.max(need.permille, reported);
    // A late report says little about the stream: the tracker or the host has not run.
    const elapsedMs = Math.min(nowMs - stream.reportedAtMs, 2 * REPORT_MS);
    if (permille > need.permille) need.segment.pack.advancedAtMs = nowMs;
    need.host.receivedBytes += (permille - need.permille) * bytesPerPermille(stream);
    need.permille = permille;
    stream.reportedAtMs = nowMs;
    stream.silentMs = 0;
    stream.lagMs += elapsedMs;
    stream.stallMs += elapsedMs;
    const parent = parentOf(stream);
    const isBehind = parent === undefined || parent.need.permille - permille > 100;
    const gainedBytes = (permille - stream.lagPermille) * bytesPerPermille(stream);
    if (!isBehind || gainedBytes * 1000 >= this.#minRate(stream) * stream.lagMs) {
      stream.lagMs = 0;
      stream.lagPermille = permille;
    }
    if (!isBehind || permille - stream.stallPermille >= STALL_PERMILLE) {
      stream.stallMs = 0;
      stream.stallPermille = permille;
    }
    if (stream.probed !== undefined && rateOf(stream) > PROBE.factor * stream.probed.rate) {
      this.blame(stream.probed.source, need.host, 'is much slower than a seeder', nowMs);
      stream.probed = undefined;
    }
  }

  #minRate({ need: { host }, source }: Stream): number {
    if (source?.isSeeder === true)
      return LAG_FACTOR * Math.min(source.sendRate / source.slots, this.#speeds.usual / STREAMS);
    return (LAG_FACTOR * (host.leafUntilMs === 0 ? this.#speeds.usual : host.peakRate)) / STREAMS;
  }

  /** The reader does not use the source for a while. If two machines say so, no host does. */
  blame(source: Host, reader: Host, reason: string, nowMs: number): void {
    const [oldest] = reader.avoided.keys();
    if (oldest !== undefined && reader.avoided.size >= MAX_AVOIDED) reader.avoided.delete(oldest);
    reader.avoided.set(source.peer, nowMs + AVOID_MS);
    if (source.isSeeder) return;
    for (const stream of [...reader.receiving]) if (stream.source === source) this.#registry.break(stream);
    // A host that complains about many sources is probably the cause itself.
    const unconfirmed = [...reader.avoided.keys()].filter(
      (peer) => this.#registry.hosts.get(peer)?.setAside === undefined,
    );
    if (unconfirmed.length > STREAMS || reader.setAside !== undefined || source.setAside !== undefined) return;
    if (source.complaints.set(reader.machine, nowMs + AVOID_MS).size < 2) return;
    source.setAside = { reason, untilMs: nowMs + SET_ASIDE_MS * 2 ** Math.min(source.offences++, 5) };
    source.complaints.clear();
    for (const stream of [...source.sending]) this.#registry.break(stream);
    this.#registry.refreshAll(source);
  }

  /** The origin has failed this host. Another host tries first, because the cause may be local. */
  failOrigin(need: Need, nowMs: number): void {
    need.retryAtMs = nowMs + Math.min(250 * 2 ** need.lags++, 4000);
  }

  /** Call it every `REPORT_MS`. */
  check(elapsedMs: number, nowMs: number): void {
    const registry = this.#registry;
    this.#speeds.measure(registry, elapsedMs);
    const senders = [...registry.hosts.values()].filter((host) => host.sending.size > 0);
    const slow = senders.filter((host) => host.sending.values().some((s) => s.lagMs > 0 || s.silentMs > REPORT_MS));
    this.#isClusterSlow = slow.length >= 2 && slow.length > senders.length / 2;
    for (const host of registry.hosts.values()) {
      this.#expire(host, nowMs);
      if (host.receiving.size > 0) this.#checkReader(host, Math.min(elapsedMs, 2 * REPORT_MS), nowMs);
      else if (host.queue.length === 0) host.onlySource = undefined;
    }
  }

  #expire(host: Host, nowMs: number): void {
    for (const table of [host.avoided, host.complaints] as Map<string, number>[])
      for (const [key, untilMs] of table) if (untilMs <= nowMs) table.delete(key);
    if (host.setAside !== undefined && host.setAside.untilMs <= nowMs) {
      host.setAside = undefined;
      this.#registry.refreshAll(host);
    }
    if (host.leafUntilMs === 0) return;
    if (host.receiving.size > 0 && host.receiveRate < this.#speeds.current / 2) host.leafUntilMs = nowMs + LEAF_MS;
    if (host.leafUntilMs > nowMs && host.receiveRate <= 0.7 * this.#speeds.usual) return;
    host.leafUntilMs = 0;
    if (!host.isSeeder) host.slots = STREAMS;
    this.#registry.unpark(host);
    for (const { need } of host.receiving) this.#registry.refresh(host, need.segment);
  }

  #checkReader(host: Host, elapsedMs: number, nowMs: number): void {
    const streams = [...host.receiving].filter((stream) => !stream.isBroken);
    const moveMs = Math.max(MOVE_MS, (3000 * BLOCK_BYTES * STREAMS) / this.#speeds.usual);
    for (const stream of streams) stream.silentMs += elapsedMs;
    const lagging = streams.filter((stream) => stream.lagMs >= moveMs || stream.silentMs >= moveMs + 2 * REPORT_MS);
    const isSlow = new Set(lagging.map(({ from }) => from)).size >= 3 || lagging.some((s) => s.silentMs > moveMs);
    if (isSlow && !this.#isClusterSlow && host.leafUntilMs === 0) return this.#makeLeaf(host, nowMs);
    for (const stream of streams) {
      if (stream.isBroken || stream.need.stream !== stream) continue;
      if (stream.silentMs >= SILENT_MS) this.#dismiss(stream, nowMs);
      else if (stream.source?.isSeeder === true) this.#checkRoot(stream, stream.source, moveMs, nowMs);
      else this.#checkRelayed(stream, moveMs, nowMs);
    }
    this.#probe(host, nowMs);
  }

  #checkRelayed(stream: Stream, moveMs: number, nowMs: number): void {
    const { need, source } = stream;
    const isHopeless = stream.stallMs >= STALL_MS || (stream.lagMs >= GIVE_UP_MS + moveMs && !this.#isClusterSlow);
    if (!isHopeless && stream.lagMs < moveMs) return;
    if (isHopeless || this.#move(stream, nowMs)) need.lags += 1;
    else return;
    const isSilent = need.permille === stream.beganAtPermille && !this.#isClusterSlow && need.host.leafUntilMs === 0;
    if (source !== undefined && (isHopeless || isSilent)) this.blame(source, need.host, 'sends too slowly', nowMs);
    if (isHopeless) this.#registry.break(stream);
    if (need.lags < 2) return;
    this.#registry.refresh(need.host, need.segment);
    for (const reader of readersOf(need.host, need.segment)) this.#registry.break(reader);
  }

  /** A seeder or the origin may be slow because of the limit. So only a reader that is slower than others is replaced. */
  #checkRoot(stream: Stream, root: Host, moveMs: number, nowMs: number): void {
    const { host, segment } = stream.need;
    if (segment.all.waiting.size + segment.streams.size < 2 && root.sending.size < root.slots) return;
    const others = [...root.sending].filter((other) => other.need.host.machine !== host.machine);
    const backoff = 2 ** (segment.rootStreams - 1);
    const minMs = (stream.from === undefined ? GIVE_UP_MS : moveMs) * backoff;
    const isSlower = stream.lagMs >= minMs && rateOf(stream) < median(others.map(rateOf)) / 2;
    const ageMs = nowMs - stream.beganAtMs;
    const isAlone =
      others.length === 0 && ageMs >= STALL_MS * backoff && stream.need.permille - stream.beganAtPermille < 500;
    const isShared = segment.all.waiting.size + segment.streams.size >= 2;
    if (
      isShared
        ? isSlower || isAlone || stream.stallMs >= 1.5 * STALL_MS * backoff
        : isSlower && stream.stallMs >= STALL_MS
    )
      this.#dismiss(stream, nowMs);
  }

  /** Takes the stream from a host that does not run it properly. Another host gets the segment first. */
  #dismiss(stream: Stream, nowMs: number): void {
    this.#registry.cancel(stream.need);
    this.#makeLeaf(stream.need.host, nowMs);
  }

  #makeLeaf(host: Host, nowMs: number): void {
    host.leafUntilMs = nowMs + LEAF_MS;
    if (!host.isSeeder) host.slots = 1;
    for (const stream of host.receiving) {
      stream.lagMs = 0;
      this.#registry.refresh(host, stream.need.segment);
    }
    for (const reader of host.isSeeder ? [] : [...host.sending]) {
      const parent = parentOf(reader);
      if (this.#move(reader, nowMs) || parent === undefined) continue;
      this.#registry.cancel(parent.need);
    }
  }

  #move({ need }: Stream, nowMs: number): boolean {
    const source = otherSource(need);
    if (source !== undefined) this.#assign({ need, source }, nowMs);
    return source !== undefined;
  }

  /** A host with only one source has no speed to compare it with. So it reads one segment from an idle seeder. */
  #probe(host: Host, nowMs: number): void {
    const [stream, ...others] = host.receiving;
    const source = stream?.source;
    if (!stream || !source || source.isSeeder || others.some((other) => other.source?.machine !== source.machine)) {
      host.onlySource = undefined;
      return;
    }
    if (host.onlySource?.machine !== source.machine) host.onlySource = { machine: source.machine, atMs: nowMs };
    if (nowMs - host.onlySource.atMs < PROBE.afterMs || nowMs < host.nextProbeAtMs || parentOf(stream)) return;
    const bytes = host.needs.values().reduce((sum, n) => sum + n.bytes * n.share * (1 - n.permille / 1000), 0);
    const seeder = freeSeeder(stream.need);
    if (seeder?.sending.size !== 0 || bytes * 1000 < host.receiveRate * PROBE.minRemainingMs) return;
    host.nextProbeAtMs = nowMs + PROBE.everyMs;
    const rate = Math.max(
      host.receiveRate,
      [stream, ...others].reduce((sum, each) => sum + rateOf(each), 0),
    );
    this.#assign({ need: stream.need, source: seeder }, nowMs).probed = { source, rate };
  }
}
