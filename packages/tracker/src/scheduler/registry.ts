import type { PackId, PeerId } from '@quarry/content';
import { MAX_SEGMENTS_PER_PACK } from '@quarry/content';
import { WHOLE_SHARE } from '../segments/segment-messages.ts';
import type { PackNeed, SegmentId } from '../segments/segment-messages.ts';
import { createHost, holds, readersOf, wholeBit } from './model.ts';
import type { Host, Need, Pack, Pool, Segment, Stream } from './model.ts';

/** Maximum number of packs that one host can hold (4 TiB of full packs), and that it can need. */
const MAX_HELD_PACKS = 16_384;
const MAX_NEEDED_PACKS = 8192;
/** A host's packs leave its backlog until it has this many needs. Needs that no host can serve count up to the maximum. */
const ACTIVE_NEEDS = 192;
const MAX_ACTIVE_NEEDS = 1024;

/** Hosts, their holdings and needs, and the streams between them. It keeps the indexes right and decides nothing. */
export class Registry {
  readonly hosts: Map<PeerId, Host> = new Map();
  readonly seeders: Set<Host> = new Set();
  readonly origin: Host = createHost(
    { peer: '' as PeerId, zone: '', machine: '', isSeeder: true, bytesPerSecond: 0 },
    0,
  );
  readonly packs: Map<PackId, Pack> = new Map();
  readonly streams: Set<Stream> = new Set();
  /** The work of the next decision: hosts that have changed, pools that have a free source again, broken streams. */
  readonly changed: Set<Host> = new Set();
  readonly opened: Set<Pool> = new Set();
  readonly broken: Set<Stream> = new Set();
  readonly freedRoots: Set<Host> = new Set();
  /** Hosts that have a free slot and found no source, longest waiting first. */
  readonly blocked: Set<Host> = new Set();
  /** Streams that hosts must stop. */
  readonly cancelled: Set<Need> = new Set();
  #nextRank = 0;

  add(host: Host): void {
    this.hosts.set(host.peer, host);
    if (host.isSeeder) this.seeders.add(host);
  }

  remove(host: Host): void {
    this.hosts.delete(host.peer);
    this.seeders.delete(host);
    host.backlog.clear();
    for (const stream of [...host.sending]) this.break(stream);
    for (const need of [...host.needs.values()]) this.removeNeed(need);
    for (const pack of [...host.holdings.keys()]) this.setHolding(host, pack, 0n);
    this.changed.delete(host);
    this.blocked.delete(host);
  }

  needOf(host: Host, { pack, segment }: SegmentId): Need | undefined {
    const found = this.packs.get(pack)?.segments.get(segment);
    return found && host.needs.get(found);
  }

  setHolding(host: Host, id: PackId, mask: bigint): void {
    const difference = mask ^ (host.holdings.get(id) ?? 0n);
    if (difference === 0n) return;
    if (mask === 0n) host.holdings.delete(id);
    else if (host.holdings.size < MAX_HELD_PACKS || host.holdings.has(id) || this.packs.has(id)) {
      // A full table forgets its oldest pack, because a pack that hosts need now is worth more.
      const [oldest] = host.holdings.size >= MAX_HELD_PACKS && !host.holdings.has(id) ? host.holdings.keys() : [];
      if (oldest !== undefined) this.setHolding(host, oldest, 0n);
      host.holdings.set(id, mask);
    }
    const pack = this.packs.get(id);
    if (mask === 0n) pack?.holders.delete(host);
    else pack?.holders.add(host);
    for (let rest = BigInt.asUintN(64, difference); pack !== undefined && rest !== 0n; rest &= rest - 1n) {
      const segment = pack.segments.get(Math.log2(Number(rest & -rest)));
      if (segment === undefined) continue;
      const need = host.needs.get(segment);
      if (need !== undefined && holds(host, segment)) this.cancel(need, true);
      else if (!holds(host, segment)) for (const reader of readersOf(host, segment)) this.break(reader);
      this.refresh(host, segment);
    }
  }

  /** Replaces what the host needs of a pack. Streams of segments that it still needs go on. */
  setNeed(host: Host, wanted: PackNeed): void {
    const before = [...(this.packs.get(wanted.pack)?.segments.values() ?? [])].flatMap((s) => host.needs.get(s) ?? []);
    if (before.length > 0) this.#activate(host, wanted);
    else if (wanted.segments.length === 0) host.backlog.delete(wanted.pack);
    else if (host.backlog.size < MAX_NEEDED_PACKS || host.backlog.has(wanted.pack))
      host.backlog.set(wanted.pack, wanted);
    for (const need of before) if (!wanted.segments.includes(need.segment.index)) this.cancel(need, true);
    this.changed.add(host);
  }

  /** Takes packs from the backlog: the given one, or as many as the host needs to be busy. */
  refill(host: Host, pack?: PackId): void {
    if (host.backlog.size === 0) return;
    for (const wanted of pack === undefined ? host.backlog.values() : [host.backlog.get(pack)]) {
      if (wanted === undefined || host.needs.size >= MAX_ACTIVE_NEEDS) return;
      if (pack === undefined && host.queue.filter((need) => !need.isUnavailable).length >= ACTIVE_NEEDS) return;
      host.backlog.delete(wanted.pack);
      this.#activate(host, wanted);
    }
  }

  #activate(host: Host, wanted: PackNeed): void {
    for (const [position, index] of wanted.segments.entries()) {
      if (index >= MAX_SEGMENTS_PER_PACK) continue;
      const segment = this.#segment(wanted.pack, index);
      const share = Math.max(1, wanted.shares[position] ?? WHOLE_SHARE) / WHOLE_SHARE;
      const need = host.needs.get(segment) ?? this.#addNeed(host, segment);
      if (need.stream === undefined) segment.demand += share - need.share;
      Object.assign(need, { share, bytes: Math.max(1, wanted.segmentBytes), hasOrigin: wanted.hasOrigin });
      // A new fetch must learn that the segment is unavailable, and may need other chunks of it.
      Object.assign(need, { isUnavailable: false, tried: undefined });
      if (holds(host, segment))
        this.setHolding(host, wanted.pack, (host.holdings.get(wanted.pack) ?? 0n) ^ wholeBit(index));
    }
  }

  #addNeed(host: Host, segment: Segment): Need {
    const need: Need = {
      ...{ host, segment, near: this.#pool(segment, host.zone), rank: this.#nextRank++, bytes: 1, share: 0 },
      ...{ hasOrigin: false, stream: undefined, permille: 0, wasAssigned: false, isUnavailable: false },
      ...{ tried: undefined, lags: 0, retryAtMs: 0 },
    };
    host.needs.set(segment, need);
    this.#setWaiting(need, true);
    return need;
  }

  #segment(id: PackId, index: number): Segment {
    let pack = this.packs.get(id);
    if (pack === undefined) {
      const holders = new Set(this.hosts.values().filter((host) => host.holdings.has(id)));
      pack = { id, segments: new Map(), holders, advancedAtMs: -Infinity };
      this.packs.set(id, pack);
    }
    const known = pack.segments.get(index);
    if (known !== undefined) return known;
    const segment = createSegment(pack, index);
    pack.segments.set(index, segment);
    for (const holder of pack.holders) this.refresh(holder, segment);
    return segment;
  }

  #pool(segment: Segment, zone: string): Pool {
    const pool = segment.zones.get(zone) ?? createPool(segment);
    segment.zones.set(zone, pool);
    return pool;
  }

  #setWaiting(need: Need, isWaiting: boolean): void {
    const { host, segment, near } = need;
    for (const { waiting } of [near, segment.all]) waiting[isWaiting ? 'add' : 'delete'](need);
    segment.demand += isWaiting ? need.share : -need.share;
    if (isWaiting) host.queue.splice(host.queue.findLastIndex(({ rank }) => rank < need.rank) + 1, 0, need);
    else host.queue.splice(host.queue.indexOf(need), 1);
  }

  removeNeed(need: Need): void {
    const { host, segment } = need;
    if (need.stream !== undefined) this.stop(need.stream);
    this.#setWaiting(need, false);
    host.needs.delete(segment);
    if (segment.all.waiting.size > 0 || segment.streams.size > 0) return;
    for (const source of segment.all.sources)
      for (const pool of [segment.all, segment.zones.get(source.zone)]) if (pool) source.parkedIn.delete(pool);
    segment.pack.segments.delete(segment.index);
    if (segment.pack.segments.size === 0) this.packs.delete(segment.pack.id);
  }

  /** Makes the host a source of the segment, or no source, as its state demands. */
  refresh(host: Host, segment: Segment): void {
    const isWhole = holds(host, segment);
    if (!isWhole) segment.witnessed.delete(host);
    if (host.isSeeder) return void segment.seeders[isWhole ? 'add' : 'delete'](host);
    const stream = segment.streams.get(host.peer);
    const isRelay = stream?.isWhole === true && host.leafUntilMs === 0 && stream.need.lags < 2;
    const isSource = host.setAside === undefined && (isWhole || isRelay);
    if (isSource === segment.all.sources.has(host)) return;
    for (const pool of [this.#pool(segment, host.zone), segment.all]) {
      pool.sources[isSource ? 'add' : 'delete'](host);
      if (isSource) this.#open(pool, host);
      else if (!pool.open.delete(host)) host.parkedIn.delete(pool);
    }
  }

  refreshAll(host: Host): void {
    for (const pack of this.packs.values())
      if (pack.holders.has(host)) for (const segment of pack.segments.values()) this.refresh(host, segment);
    for (const { need } of host.receiving) this.refresh(host, need.segment);
  }

  #open(pool: Pool, host: Host): void {
    if (pool.open.size === 0 && pool.waiting.size > 0) this.opened.add(pool);
    pool.open.add(host);
  }

  /** Starts a stream. It replaces the running stream of the need, whose readers go on. */
  start(need: Need, from: PeerId | undefined, isWhole: boolean, nowMs: number): Stream {
    const { host, segment, permille } = need;
    if (need.stream === undefined) this.#setWaiting(need, false);
    else this.#detach(need.stream);
    const source = from === undefined ? this.origin : this.hosts.get(from);
    const stream: Stream = {
      need,
      from,
      source,
      isWhole,
      beganAtMs: nowMs,
      beganAtPermille: permille,
      isBroken: false,
      silentMs: 0,
      reportedAtMs: nowMs,
      lagMs: 0,
      lagPermille: permille,
      stallMs: 0,
      stallPermille: permille,
      probed: undefined,
    };
    need.stream = stream;
    need.wasAssigned = true;
    need.isUnavailable = false;
    for (const set of [this.streams, host.receiving, source?.sending]) set?.add(stream);
    segment.streams.set(host.peer, stream);
    if (from === undefined) segment.fromOrigin = stream;
    this.cancelled.delete(need);
    if (!isWhole) for (const reader of readersOf(host, segment)) if (reader.isWhole) this.break(reader);
    this.refresh(host, segment);
    return stream;
  }

  /** The source of the stream is of no use any more. */
  break(stream: Stream): void {
    if (stream.need.stream !== stream) return;
    stream.isBroken = true;
    this.broken.add(stream);
    this.#release(stream);
  }

  /** Forgets the stream. The need waits again. */
  stop(stream: Stream): void {
    const { host, segment } = stream.need;
    this.#detach(stream);
    this.#setWaiting(stream.need, true);
    this.changed.add(host);
    if (!holds(host, segment)) for (const reader of readersOf(host, segment)) this.break(reader);
    this.refresh(host, segment);
  }

  /** Stops the stream of the need, and notifies the host. */
  cancel(need: Need, isNeedOver = false): void {
    if (isNeedOver) return this.removeNeed(need);
    if (need.stream === undefined) return;
    this.cancelled.add(need);
    this.stop(need.stream);
  }

  #detach(stream: Stream): void {
    const { host, segment } = stream.need;
    this.#release(stream);
    for (const set of [this.streams, this.broken, host.receiving]) set.delete(stream);
    segment.streams.delete(host.peer);
    stream.need.stream = undefined;
  }

  #release(stream: Stream): void {
    const { source, need } = stream;
    if (need.segment.fromOrigin === stream) need.segment.fromOrigin = undefined;
    stream.source = undefined;
    if (source?.sending.delete(stream) === true) this.unpark(source);
  }

  unpark(host: Host): void {
    if (host.sending.size >= host.slots) return;
    if (host.isSeeder) this.freedRoots.add(host);
    for (const pool of host.parkedIn) this.#open(pool, host);
    host.parkedIn.clear();
  }
}

function createPool(segment: Segment): Pool {
  return { segment, sources: new Set(), open: new Set(), waiting: new Set() };
}

function createSegment(pack: Pack, index: number): Segment {
  const segment: Omit<Segment, 'all'> & { all: Pool | undefined } = {
    pack,
    index,
    all: undefined,
    zones: new Map(),
    seeders: new Set(),
    streams: new Map(),
    witnessed: new Set(),
    demand: 0,
    fromOrigin: undefined,
    rootStreams: 0,
  };
  return Object.assign(segment, { all: createPool(segment as Segment) });
}
