import { MAX_SEGMENTS_PER_PACK } from '@quarry/content';
import type { PackId, PeerId } from '@quarry/content';
import { WHOLE_SHARE } from '../segments/segment-messages.ts';
import type { PackNeed } from '../segments/segment-messages.ts';
import { setMembership } from '../set-membership.ts';
import { Host, Need, PARTIAL, SEEN, Segment, Stream, WHOLE, bitOf, holds, isFree, isUrgentPart } from './model.ts';
import type { Pack, Pool } from './model.ts';

/**
 * Limits on the packs tracked per node. Seeders are unlimited, and a full pack is 256 MiB. A node can always hold
 * `guaranteed` packs, and up to `max` while all nodes together hold fewer than `total`. Its backlog is limited to
 * `needed` packs.
 */
export const NODE_PACKS = { guaranteed: 8192, max: 65_536, total: 1_048_576, needed: 8192 } as const;
/** Packs stay in the backlog while the host has at least this many active needs. */
export const MAX_ACTIVE_NEEDS = 1024;
/** A pack with an urgent need bypasses the backlog, unless the host already has this many needs. */
const MAX_NEEDS_WITH_URGENT = 2 * MAX_ACTIVE_NEEDS;

/** After this many slow sources for one segment, the reader itself is the likely cause. */
export const MAX_FAILURES = 3;

/** Maximum size of `idleSegments`. A booting guest reads from about this many segments. */
const MAX_IDLE_SEGMENTS = 256;

/**
 * Stores the hosts, their holdings and needs, and the streams between them. It maintains the indexes but makes no
 * scheduling decisions.
 */
export class StreamTable {
  readonly hosts: Map<PeerId, Host> = new Map();
  readonly origin: Host = new Host({ peer: '' as PeerId, zone: '', isSeeder: true });
  readonly roots: Set<Host> = new Set([this.origin]);
  readonly packs: Map<PackId, Pack> = new Map();
  /** Hosts that have a free slot but found no source, longest waiting first. */
  readonly blocked: Set<Host> = new Set();
  /** Hosts that the next scheduling round must consider. */
  readonly changed: Set<Host> = new Set();
  /** Pools in which a source's slot has become free. */
  readonly opened: Set<Pool> = new Set();
  /** Roots (seeders and the origin) on which a slot has become free. */
  readonly freedRoots: Set<Host> = new Set();
  readonly broken: Set<Stream> = new Set();
  /** Needs whose stream was started or canceled since the last notice. */
  readonly unannounced: Set<Need> = new Set();
  /**
   * How many hosts have any part of each pack. All `Host.holdings` maps reuse this `id` string as their key, which
   * halves memory use.
   */
  readonly packCounts: Map<PackId, { readonly id: PackId; nodes: number; seeders: number }> = new Map();
  /**
   * Segments that are no longer needed but whose last need was urgent, oldest first. They are retained because another
   * read is likely to follow, and listing a thousand holders again would take milliseconds.
   */
  readonly idleSegments: Set<Segment> = new Set();
  #nextRank = 0;
  #holdingsOfNodes = 0;

  remove(host: Host): void {
    this.hosts.delete(host.peer);
    for (const stream of host.sending) this.break(stream);
    for (const need of host.needs.values()) this.removeNeed(need);
    for (const pack of host.holdings.keys()) this.setHolding(host, pack, 0n);
    for (const set of [this.roots, this.blocked, this.changed, this.freedRoots]) set.delete(host);
  }

  setHolding(host: Host, id: PackId, mask: bigint): void {
    const difference = BigInt.asUintN(64, mask ^ (host.holdings.get(id) ?? 0n));
    const pack = this.packs.get(id);
    const counts = this.packCounts.get(id) ?? { id, nodes: 0, seeders: 0 };
    const role = host.isRoot ? 'seeders' : 'nodes';
    const isHeld = mask !== 0n;
    const added = Number(isHeld) - Number(host.holdings.has(id));
    counts[role] += added;
    if (counts.nodes + counts.seeders === 0) this.packCounts.delete(id);
    else this.packCounts.set(counts.id, counts);
    if (mask === 0n) host.holdings.delete(id);
    else host.holdings.set(counts.id, mask);
    if (pack) setMembership(pack.holders, host, isHeld);
    for (let rest = difference; pack !== undefined && rest !== 0n; rest &= rest - 1n) {
      const segment = pack.segments.get(Math.round(Math.log2(Number(rest & -rest))));
      if (segment === undefined) continue;
      const need = host.needs.get(segment);
      if (!holds(host, id, segment.index)) this.breakReaders(host, segment);
      this.refresh(host, segment);
      if (need !== undefined && holds(host, id, segment.index)) this.removeNeed(need);
    }
    if (!host.isRoot) this.#limitHoldings(host, added);
  }

  /** Drops a node's oldest holding when a new one exceeds its limit. */
  #limitHoldings(host: Host, added: number): void {
    this.#holdingsOfNodes += added;
    const maxPacks = this.#holdingsOfNodes <= NODE_PACKS.total ? NODE_PACKS.max : NODE_PACKS.guaranteed;
    if (added > 0 && host.holdings.size > maxPacks)
      for (const old of host.holdings.keys().take(1)) this.setHolding(host, old, 0n);
  }

  /** Replaces the host's needs for a pack. Streams continue for the segments that it still needs. */
  setNeed(host: Host, wanted: PackNeed): void {
    const { pack, segments } = wanted;
    const before = [...(this.packs.get(pack)?.segments.values() ?? [])].flatMap((each) => host.needs.get(each) ?? []);
    const isActive = before.length > 0;
    const hasSpace = host.needs.size < MAX_ACTIVE_NEEDS + MAX_SEGMENTS_PER_PACK;
    const isUrgent = wanted.urgent.length > 0 && host.needs.size < MAX_NEEDS_WITH_URGENT;
    if ((isActive && hasSpace) || isUrgent) this.#activate(host, wanted);
    else if (segments.length === 0) host.backlog.delete(pack);
    else if (host.isRoot || host.backlog.size < NODE_PACKS.needed || host.backlog.has(pack))
      host.backlog.set(pack, wanted);
    for (const need of before) if (!segments.includes(need.segment.index)) this.removeNeed(need);
    this.changed.add(host);
  }

  /** Activates a pack from the backlog, because the host has reported a stream for it. */
  activate(host: Host, pack: PackId): void {
    const wanted = host.backlog.get(pack);
    if (wanted !== undefined && host.needs.size < MAX_ACTIVE_NEEDS) this.#activate(host, wanted);
  }

  #activate(host: Host, wanted: PackNeed): void {
    const { pack, segments, shares, cachedShares, segmentBytes, hasOrigin, isBackground = false, urgent } = wanted;
    host.backlog.delete(pack);
    for (const [position, index] of segments.entries()) {
      if (index >= MAX_SEGMENTS_PER_PACK) continue;
      const mask = host.holdings.get(pack) ?? 0n;
      const urgentPosition = urgent.find((each) => each.segment === index)?.position;
      if (holds(host, pack, index)) this.setHolding(host, pack, mask & ~(bitOf(WHOLE, index) | bitOf(SEEN, index)));
      const segment = this.#segment(pack, index);
      this.idleSegments.delete(segment);
      const need = host.needs.get(segment) ?? new Need(host, segment, this.#nextRank++);
      if (!host.needs.has(segment)) {
        need.cachedShare = (cachedShares?.[position] ?? 0) / WHOLE_SHARE;
        this.#enqueue(need);
      }
      host.needs.set(segment, need);
      const share = Math.max(1, shares[position] ?? WHOLE_SHARE) / WHOLE_SHARE;
      if (need.stream === undefined) segment.demand += share - need.share;
      // A new fetch may need different chunks of the segment, and must be notified again if the segment is unavailable.
      Object.assign(need, { share, bytes: segmentBytes || 1, hasOrigin, isBackground, isUnavailable: false });
      // Every urgent read resends all needs for its pack. Keep `tried` if an urgent need is unchanged, so that its
      // source search does not restart.
      if (urgentPosition === undefined || urgentPosition !== need.urgentPosition) need.tried = [];
      this.#setUrgent(need, urgentPosition);
    }
  }

  #setUrgent(need: Need, position: number | undefined): void {
    const { host, stream, urgentPosition: before } = need;
    if (position === before) return;
    need.urgentPosition = position;
    if (position === undefined) return void host.urgentNeeds.delete(need);
    host.urgentNeeds.add(need);
    if (position === 0) return;
    need.streamPosition = 0;
    // The stream was assigned before the need became urgent, so its relay may not have reached the urgent chunks yet.
    if (before === undefined && stream?.parent !== undefined) this.break(stream);
  }

  #segment(id: PackId, index: number): Segment {
    const holders = (): Set<Host> => new Set(this.hosts.values().filter((host) => host.holdings.has(id)));
    const pack = this.packs.get(id) ?? { id, segments: new Map(), holders: holders(), advancedAtMs: -Infinity };
    this.packs.set(id, pack);
    const known: Segment | undefined = pack.segments.get(index);
    if (known !== undefined) return known;
    const segment = new Segment(pack, index);
    pack.segments.set(index, segment);
    for (const holder of pack.holders) this.refresh(holder, segment);
    return segment;
  }

  #enqueue(need: Need): void {
    const { host, segment, zonePool } = need;
    zonePool.waiting.add(need);
    segment.all.waiting.add(need);
    segment.demand += need.share;
    host.queue.splice(host.queue.findLastIndex(({ rank }) => rank < need.rank) + 1, 0, need);
  }

  #dequeue(need: Need): void {
    const { host, segment, zonePool } = need;
    zonePool.waiting.delete(need);
    segment.all.waiting.delete(need);
    segment.demand -= need.share;
    host.queue.splice(host.queue.indexOf(need), 1);
  }

  removeNeed(need: Need): void {
    const { host, segment } = need;
    if (need.stream === undefined) this.#dequeue(need);
    this.#stop(need, { isStillNeeded: false });
    host.needs.delete(segment);
    host.urgentNeeds.delete(need);
    if (segment.all.waiting.size + segment.streams.size > 0) return;
    if (need.urgentPosition === undefined) return this.#forget(segment);
    this.idleSegments.add(segment);
    this.forgetIdle(MAX_IDLE_SEGMENTS);
  }

  /** Discards the oldest idle segments until at most `maxCount` remain. */
  forgetIdle(maxCount: number): void {
    for (const segment of this.idleSegments) {
      if (this.idleSegments.size <= maxCount) return;
      this.idleSegments.delete(segment);
      this.#forget(segment);
    }
  }

  #forget(segment: Segment): void {
    for (const pool of [segment.all, ...segment.zones.values()])
      for (const source of pool.sources) source.parkedIn.delete(pool);
    segment.pack.segments.delete(segment.index);
    if (segment.pack.segments.size === 0) this.packs.delete(segment.pack.id);
  }

  /** Adds the host to, or removes it from, the segment's sources according to its current state. */
  refresh(host: Host, segment: Segment): void {
    const isWhole = holds(host, segment.pack.id, segment.index);
    if (host.isRoot) return setMembership(segment.seeders, host, isWhole);
    const stream = segment.streams.get(host.peer);
    const isRelay = stream?.isWhole === true && host.leafUntilMs === 0 && stream.need.failures < MAX_FAILURES;
    const isSource = !host.isSuspended && (isWhole || isRelay);
    if (isSource === segment.all.sources.has(host)) return;
    for (const pool of [segment.poolOf(host), segment.all]) {
      setMembership(pool.sources, host, isSource);
      if (isSource) this.#open(pool, host);
      else if (!pool.open.delete(host)) host.parkedIn.delete(pool);
    }
  }

  #open(pool: Pool, host: Host): void {
    if (pool.open.size === 0 && pool.waiting.size > 0) this.opened.add(pool);
    pool.open.add(host);
  }

  /** Call this when one of the host's upload slots may have become free. */
  unpark(host: Host): void {
    if (host.isRoot) this.freedRoots.add(host);
    if (!isFree(host)) return;
    if (this.blocked.has(host)) this.changed.add(host);
    for (const pool of host.parkedIn) this.#open(pool, host);
    host.parkedIn.clear();
  }

  /** Starts a stream, replacing any running stream for the need. Downstream readers of the old stream continue. */
  start(need: Need, from: PeerId | undefined, isWhole: boolean, nowMs: number): Stream {
    const { host, segment } = need;
    if (need.stream?.isWhole === true && !isWhole) this.breakReaders(host, segment);
    if (need.stream === undefined) this.#dequeue(need);
    else this.#detach(need.stream);
    const stream = new Stream(need, from, isWhole, nowMs);
    need.stream = stream;
    need.wasAssigned = true;
    need.isUnavailable = false;
    host.receiving.add(stream);
    segment.streams.set(host.peer, stream);
    this.unannounced.add(need);
    this.link(stream);
    this.refresh(host, segment);
    return stream;
  }

  /** Attaches the stream to its source, if the source has joined. */
  link(stream: Stream): void {
    const { from, isWhole, need } = stream;
    stream.source = from === undefined ? this.origin : this.hosts.get(from);
    const { source, parent } = stream;
    if (source === undefined) return;
    source.sending.add(stream);
    stream.isFromPart = !parent?.isWhole && holds(source, need.segment.pack.id, need.segment.index, PARTIAL);
    if (stream.isUrgent) source.urgentSending += 1;
    if (from === undefined || (source.isRoot && isWhole)) need.segment.fromRoot = stream;
  }

  /** Marks the stream as broken because its source is no longer usable. */
  break(stream: Stream): void {
    stream.isBroken = true;
    this.broken.add(stream);
    this.#release(stream);
  }

  breakReaders(host: Host, segment: Segment): void {
    for (const stream of host.sending) if (stream.need.segment === segment && !isUrgentPart(stream)) this.break(stream);
  }

  /** Stops the need's stream, notifies the host, and requeues the need. */
  cancel(need: Need): void {
    this.#stop(need, { isStillNeeded: true });
    this.unannounced.add(need);
  }

  #stop(need: Need, { isStillNeeded }: { readonly isStillNeeded: boolean }): void {
    const { host, segment } = need;
    if (need.stream === undefined) return;
    this.#detach(need.stream);
    if (isStillNeeded) this.#enqueue(need);
    this.changed.add(host);
    if (!holds(host, segment.pack.id, segment.index)) this.breakReaders(host, segment);
    this.refresh(host, segment);
  }

  #detach(stream: Stream): void {
    const { host, segment } = stream.need;
    this.#release(stream);
    this.broken.delete(stream);
    host.receiving.delete(stream);
    segment.streams.delete(host.peer);
    stream.need.stream = undefined;
  }

  #release(stream: Stream): void {
    const { source, need } = stream;
    if (need.segment.fromRoot === stream) need.segment.fromRoot = undefined;
    stream.source = undefined;
    if (source?.sending.delete(stream) !== true) return;
    if (stream.isUrgent) source.urgentSending -= 1;
    this.unpark(source);
  }
}
