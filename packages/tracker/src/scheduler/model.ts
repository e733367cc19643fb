/** What the scheduler remembers. `StreamTable` keeps these objects consistent. */
import type { PackId, PeerId } from '@quarry/content';
import type { ScheduledHost } from './scheduler-port.ts';
import type { PackNeed } from '../segments/segment-messages.ts';

/** A host receives this many segments at once, and sends as many. Unequal numbers cost 15 to 35 % of time. */
export const STREAMS = 4;
/** A host receives this many urgent streams in addition. That bounds what a host gains if it calls all needs urgent. */
export const URGENT_STREAMS = 8;

/** A node, a seeder, or the origin, which counts as a seeder. Seeders and the origin are called roots. */
export class Host {
  readonly peer: PeerId;
  readonly zone: string;
  readonly isRoot: boolean;
  joinedAtMs = 0;
  /** See `bitOf`. */
  readonly holdings: Map<PackId, bigint> = new Map();
  /** Needed packs that have no `Need` objects yet, because the host has enough to do. */
  readonly backlog: Map<PackId, PackNeed> = new Map();
  readonly needs: Map<Segment, Need> = new Map();
  /** The needs that have no stream, in the order of the host. */
  readonly queue: Need[] = [];
  /** The needs for which a reader waits, oldest first. */
  readonly urgentNeeds: Set<Need> = new Set();
  readonly receiving: Set<Stream> = new Set();
  readonly sending: Set<Stream> = new Set();
  /** The number of urgent streams in `sending`. They take no slot. */
  urgentSending = 0;
  /** Maximum number of other streams that the host sends. */
  slots: number = STREAMS;
  /** Pools that have taken this host out of `open` because it was busy. */
  readonly parkedIn: Set<Pool> = new Set();
  /** Peers that have failed this host, and until when it does not read from them. */
  readonly avoided: Map<string, number> = new Map();
  /** Peers that have let an urgent stream of this host stall, and until when they come last for such streams. */
  readonly stalledPeers: Map<string, number> = new Map();
  /** Peers that this host has failed, and until when that counts. */
  readonly complaints: Map<string, number> = new Map();
  /** A leaf receives slowly, so it passes a segment on only when it has all of it. 0: the host is no leaf. */
  leafUntilMs = 0;
  isSetAside = false;
  /** Bytes that seeders have sent instead of this node, for comparison. */
  probedBytes = 0;
  /** The last complete stream of a root. */
  lastSent: { readonly reader: PeerId; readonly rate: number; readonly atMs: number } | undefined;
  /** The host's speed is not compared with that of a seeder before this time. */
  nextProbeAtMs: number = -Infinity;
  /** Bytes since the last measurement, and smoothed bytes per second: now, and at best. */
  receivedBytes = 0;
  receiveRate = 0;
  peakRate = 0;
  /** The same for what the host sends, as its readers report it. */
  sentBytes = 0;
  sendRate = 0;
  /** Bytes per second of its streams together, when one of them last advanced. Idle time does not count. 0: unknown. */
  linkRate = 0;
  /** For how long, and until when, the last bytes of the streams that it has dropped may occupy its link. */
  drainingMs = 0;
  drainedAtMs: number = -Infinity;
  /** For how long the host has had needs, and for how long it has had at most one stream for them. */
  busyMs = 0;
  starvedMs = 0;

  constructor({ peer, zone, isSeeder }: ScheduledHost) {
    this.peer = peer;
    this.zone = zone;
    this.isRoot = isSeeder;
  }

  get usedSlots(): number {
    return this.sending.size - this.urgentSending;
  }
}

/** A pack that some host needs. */
export interface Pack {
  readonly id: PackId;
  readonly segments: Map<number, Segment>;
  readonly holders: Set<Host>;
  advancedAtMs: number;
}

/** The nodes that have a segment whole or receive all of it, in one zone or in all zones. */
export interface Pool {
  readonly segment: Segment;
  readonly sources: Set<Host>;
  /** The sources that may have a free slot. A search removes the busy ones. */
  readonly open: Set<Host>;
  readonly waiting: Set<Need>;
}

const createPool = (segment: Segment): Pool => ({ segment, sources: new Set(), open: new Set(), waiting: new Set() });

/** A segment that some host needs. */
export class Segment {
  readonly pack: Pack;
  readonly index: number;
  readonly all: Pool = createPool(this);
  readonly zones: Map<string, Pool> = new Map();
  readonly seeders: Set<Host> = new Set();
  /** By reader. Following `from` through this map never leads in a circle. */
  readonly streams: Map<PeerId, Stream> = new Map();
  /** The sum of the shares of the waiting needs. */
  demand = 0;
  /** The stream from a root for which the other hosts wait, and the number of streams from roots so far. */
  fromRoot: Stream | undefined;
  rootStreams = 0;

  constructor(pack: Pack, index: number) {
    this.pack = pack;
    this.index = index;
  }

  get isShared(): boolean {
    return this.all.waiting.size + this.streams.size > 1;
  }

  poolOf({ zone }: Host): Pool {
    const pool = this.zones.get(zone) ?? createPool(this);
    this.zones.set(zone, pool);
    return pool;
  }
}

export class Need {
  readonly host: Host;
  readonly segment: Segment;
  /** The pool of the host's zone. */
  readonly zonePool: Pool;
  /** Position in the order of the host. */
  readonly rank: number;
  bytes = 1;
  share = 0;
  /** The share that the host had when the need began. */
  cachedShare = 0;
  /** See `UrgentNeed.position`. Undefined: the need is not urgent. */
  urgentPosition: number | undefined;
  /** See `StreamProgress.position`. */
  streamPosition = 0;
  hasOrigin = false;
  /** See `PackNeed.isBackground`. */
  isBackground = false;
  stream: Stream | undefined;
  permille = 0;
  /** A late report of a stream that this tracker has ended must not start it again. */
  wasAssigned = false;
  isUnavailable = false;
  /** Holders of a part that turned out not to have the needed chunks. */
  tried: readonly PeerId[] = [];
  /** How many streams for this need were too slow or have failed. A wrong guess at a holder of a part does not count. */
  failures = 0;

  constructor(host: Host, segment: Segment, rank: number) {
    this.host = host;
    this.segment = segment;
    this.zonePool = segment.poolOf(host);
    this.rank = rank;
  }

  /** The chunk of the segment that the host is to receive next. */
  get position(): number {
    return Math.max(this.urgentPosition ?? 0, this.streamPosition);
  }
}

export class Stream {
  readonly need: Need;
  /** Undefined: the origin. */
  readonly from: PeerId | undefined;
  readonly isWhole: boolean;
  /** Whether its need was urgent when it began. */
  readonly isUrgent: boolean;
  /** The number of streams from the top of the tree to this one, when it began. */
  readonly depth: number;
  /** Undefined if the stream is broken, or while the source of an adopted stream has not joined. */
  source: Host | undefined;
  /** Whether the source had only a part of the segment when the stream began, and was not receiving the rest. */
  isFromPart = false;
  /** The stream has lost its source. It keeps its readers until the next decision gives it another one. */
  isBroken = false;
  reportedAtMs: number;
  /** Milliseconds since the host last named the stream. */
  silentMs = 0;
  /** Time and bytes: in all, since the stream last kept pace with others, and since it last advanced noticeably. */
  readonly total = { ms: 0, bytes: 0 };
  readonly lag = { ms: 0, bytes: 0 };
  readonly stall = { ms: 0, bytes: 0 };
  /** The same since it last advanced by a part of a chunk, for urgent needs. */
  readonly urgentStall = { ms: 0, bytes: 0 };

  constructor(need: Need, from: PeerId | undefined, isWhole: boolean, nowMs: number) {
    this.need = need;
    this.from = from;
    this.isWhole = isWhole;
    this.reportedAtMs = nowMs;
    this.isUrgent = need.urgentPosition !== undefined;
    this.depth = 1 + (this.parent?.depth ?? 0);
  }

  /** The stream by which the source still receives the segment. */
  get parent(): Stream | undefined {
    return relayedBy(this.from, this.need.segment);
  }
}

/** The stream that a host passes on. A seeder sends only what it has, also while it reads the same segment. */
export function relayedBy(peer: PeerId | undefined, segment: Segment): Stream | undefined {
  const stream = peer === undefined ? undefined : segment.streams.get(peer);
  return stream?.need.host.isRoot ? undefined : stream;
}

export interface Choice {
  readonly need: Need;
  readonly source: Host;
}

export const isFree = (host: Host): boolean => host.usedSlots < host.slots;
export const trusts = ({ host }: Need, source: Host): boolean => source !== host && !host.avoided.has(source.peer);

/** A holding has 64 bits for each kind. A segment is `SEEN` if it is whole and this tracker saw its stream end. */
export const WHOLE = 0;
export const PARTIAL = 64;
export const SEEN = 128;
const bits = Array.from({ length: 192 }, (_, index) => 1n << BigInt(index));
export const bitOf = (kind: number, segment: number): bigint => (segment < 64 ? (bits[kind + segment] ?? 0n) : 0n);

export function holds(host: Host, pack: PackId, segment: number, kind: number = WHOLE): boolean {
  return ((host.holdings.get(pack) ?? 0n) & bitOf(kind, segment)) !== 0n;
}

/** Whether an urgent need would wait until the source's own stream of the segment has brought other chunks. */
export function isBehind(source: Host, need: Need): boolean {
  const relay = relayedBy(source.peer, need.segment);
  if (relay === undefined || need.urgentPosition === undefined) return false;
  const lead = relay.need.position - need.position;
  // The next chunk of an ordinary stream may be long in coming. But a whole segment should leave a seeder only once.
  return relay.isUrgent || need.share === 1 ? lead < 0 : lead <= 0;
}

/** Such a stream brings only a few chunks, and no host relies on it. Its source may lack them. */
export const isUrgentPart = ({ isUrgent, isWhole }: Stream): boolean => isUrgent && !isWhole;

/** Whether the source gets its bytes from a known host, and not through the host that needs them. */
export function canFeed(source: Host, { host, segment }: Need): boolean {
  for (let stream = relayedBy(source.peer, segment); stream !== undefined; stream = stream.parent)
    if (stream.source === undefined || stream.source === host) return false;
  return source !== host;
}
