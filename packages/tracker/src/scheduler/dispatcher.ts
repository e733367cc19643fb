import type { PeerId } from '@quarry/content';
import { REPORT_MS } from '../segments/segment-messages.ts';
import type { Assignment, SegmentId, SegmentNotice } from '../segments/segment-messages.ts';
import { choose, firstSource, isUnavailable, otherSource, takesWhole } from './choose.ts';
import type { Choice } from './choose.ts';
import { STREAMS, depthOf } from './model.ts';
import type { Host, Need, Pool, Stream } from './model.ts';
import { Monitor } from './monitor.ts';
import type { Registry } from './registry.ts';

const SPREADING_MS = 1000;

interface Notice extends SegmentNotice {
  readonly cancelled: SegmentId[];
  assigned: Assignment[];
  readonly unavailable: SegmentId[];
  isSpreading: boolean;
}

const idOf = ({ segment }: Need): SegmentId => ({ pack: segment.pack.id, segment: segment.index });
const hasRoom = (host: Host): boolean => host.receiving.size < (host.leafUntilMs === 0 ? STREAMS : STREAMS - 1);

/** Fills the free slots of hosts. Between the regular checks it looks only at hosts for which something has changed. */
export class Dispatcher {
  readonly monitor: Monitor;
  rootStreams = 0;
  repeatedRootStreams = 0;
  readonly #registry: Registry;
  readonly #started: Stream[] = [];
  #notices = new Map<PeerId, Notice>();
  #isSettling = false;
  #checkedAtMs = -Infinity;
  #spreadAtMs = -Infinity;

  constructor(registry: Registry) {
    this.#registry = registry;
    this.monitor = new Monitor(registry, (choice, nowMs) => this.#assign(choice, nowMs));
  }

  decide(nowMs: number, isSettling: boolean): ReadonlyMap<PeerId, SegmentNotice> {
    const registry = this.#registry;
    // The caller's timer may fire a little early.
    const isDue = nowMs - this.#checkedAtMs >= 0.9 * REPORT_MS;
    if (isDue) {
      this.monitor.check(Math.min(nowMs - this.#checkedAtMs, 60_000), nowMs);
      this.#checkedAtMs = nowMs;
    }
    if (isDue || isSettling !== this.#isSettling) for (const host of registry.blocked) registry.changed.add(host);
    this.#isSettling = isSettling;
    for (const stream of registry.broken) this.#repair(stream, nowMs);
    this.#serveRoots(nowMs);
    // Hosts take turns, one segment at a time: a host that gets one is added to the set again.
    while (registry.changed.size + registry.opened.size > 0) {
      for (const pool of registry.opened) this.#servePool(pool, nowMs);
      for (const host of registry.changed) {
        registry.changed.delete(host);
        this.#serve(host, nowMs);
      }
    }
    if (isDue && !isSettling) for (const host of registry.hosts.values()) this.#reportUnavailable(host);
    if (nowMs - this.#spreadAtMs >= SPREADING_MS) this.#reportSpreading(nowMs);
    return this.#takeNotices();
  }

  /** Gives the stream a new source, so that its readers go on. If there is none, they need new sources too. */
  #repair(stream: Stream, nowMs: number): void {
    const { need } = stream;
    const { host, segment } = need;
    const hasNode = (): boolean =>
      segment.all.sources
        .values()
        .some(({ peer }) => !host.avoided.has(peer) && depthOf(peer, segment, host) < Infinity);
    const isReady = need.retryAtMs <= nowMs;
    const source =
      otherSource(need) ?? (isReady && !hasNode() ? firstSource(this.#registry, need, this.#isSettling) : undefined);
    if (source === undefined) this.#registry.cancel(need);
    else this.#assign({ need, source }, nowMs);
  }

  /** The host that has waited longest gets a free slot of a seeder or the origin. */
  #serveRoots(nowMs: number): void {
    const { blocked, freedRoots } = this.#registry;
    for (const root of freedRoots)
      for (const host of blocked) {
        if (root.sending.size >= root.slots) break;
        if (host.waitsForRoot) this.#serve(host, nowMs);
      }
    freedRoots.clear();
  }

  #servePool(pool: Pool, nowMs: number): void {
    const { blocked, opened } = this.#registry;
    const { segment, open } = pool;
    opened.delete(pool);
    const pools = pool === segment.all ? segment.zones.values().filter(({ sources }) => sources.size === 0) : [pool];
    for (const near of pools) {
      const needs =
        near.waiting.size <= blocked.size
          ? near.waiting.values()
          : blocked.values().map((host) => host.needs.get(segment));
      for (const need of needs) {
        if (open.size === 0) return;
        if (near !== pool && near.sources.size > 0) break;
        if (need?.near === near && need.stream === undefined && blocked.has(need.host)) this.#serve(need.host, nowMs);
      }
    }
  }

  #serve(host: Host, nowMs: number): void {
    const registry = this.#registry;
    registry.refill(host);
    if (!hasRoom(host) || host.queue.length === 0) return void registry.blocked.delete(host);
    const choice = choose(registry, host, this.#isSettling, nowMs);
    if (choice === undefined) return void registry.blocked.add(host);
    this.#assign(choice, nowMs);
    registry.blocked.delete(host);
    registry.changed.add(host);
  }

  #assign(choice: Choice, nowMs: number): Stream {
    const { need, source } = choice;
    if (source.isSeeder) {
      this.rootStreams += 1;
      if (need.segment.rootStreams++ > 0) this.repeatedRootStreams += 1;
    }
    const from = source === this.#registry.origin ? undefined : source.peer;
    const stream = this.#registry.start(need, from, takesWhole(choice), nowMs);
    this.#started.push(stream);
    return stream;
  }

  #reportUnavailable(host: Host): void {
    for (const need of host.queue) {
      const wasUnavailable = need.isUnavailable;
      need.isUnavailable = isUnavailable(need);
      if (need.isUnavailable && !wasUnavailable) this.#notice(host).unavailable.push(idOf(need));
    }
  }

  /** A host waits with good reason if its packs advance elsewhere, or if it stands in line for a seeder that sends. */
  #reportSpreading(nowMs: number): void {
    this.#spreadAtMs = nowMs;
    for (const host of this.#registry.hosts.values()) {
      const isSpreading = ({ segment, stream }: Need): boolean =>
        (stream?.source?.isSeeder === true && stream.from !== undefined) ||
        nowMs - segment.pack.advancedAtMs < 2 * SPREADING_MS ||
        (segment.seeders.size > 0 && segment.all.sources.size === 0);
      if (host.needs.values().some(isSpreading)) this.#notice(host).isSpreading = true;
    }
  }

  #notice({ peer }: Host): Notice {
    const notice = this.#notices.get(peer) ?? { cancelled: [], assigned: [], unavailable: [], isSpreading: false };
    this.#notices.set(peer, notice);
    return notice;
  }

  #takeNotices(): ReadonlyMap<PeerId, SegmentNotice> {
    const { cancelled, hosts } = this.#registry;
    for (const need of cancelled)
      if (hosts.get(need.host.peer) === need.host) this.#notice(need.host).cancelled.push(idOf(need));
    cancelled.clear();
    for (const stream of this.#started.splice(0)) {
      const { need, from, isWhole } = stream;
      if (need.stream === stream) this.#notice(need.host).assigned.push({ ...idOf(need), source: from, isWhole });
    }
    const notices = this.#notices;
    this.#notices = new Map();
    return notices;
  }
}
