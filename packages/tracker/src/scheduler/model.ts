/** The scheduler's data model. `StreamTable` keeps these objects consistent. */
import type { PackId, PeerId } from '@quarry/content';
import type { ScheduledHost } from './scheduler-port.ts';
import type { PackNeed } from '../segments/segment-messages.ts';

/**
 * Number of segments that a host receives concurrently, and also the number that it sends. If the two limits differ,
 * downloads take 15 to 35% longer.
 */
export const STREAMS = 4;
/**
 * Number of additional urgent streams that a host can receive. This caps what it gains by marking all needs as urgent.
 */
export const URGENT_STREAMS = 8;

/** A node, a seeder, or the origin, which is modeled as a seeder. Seeders and the origin are called roots. */
export class Host {
  readonly peer: PeerId;
  readonly zone: string;
  readonly isRoot: boolean;
  joinedAtMs = 0;
  /** For each pack, a bitmask of the segments that the host has. See `bitOf`. */
  readonly holdings: Map<PackId, bigint> = new Map();
  /** Needed packs that have no `Need` objects yet, because the host already has enough work. */
  readonly backlog: Map<PackId, PackNeed> = new Map();
  readonly needs: Map<Segment, Need> = new Map();
  /** The needs that have no stream, in the order that the host requested them. */
  readonly queue: Need[] = [];
  /** The needs on which a reader is blocked, oldest first. */
  readonly urgentNeeds: Set<Need> = new Set();
  readonly receiving: Set<Stream> = new Set();
  readonly sending: Set<Stream> = new Set();
  /** The number of urgent streams in `sending`. They do not occupy a slot. */
  urgentSending = 0;
  /** Maximum number of non-urgent streams that the host sends. */
  slots: number = STREAMS;
  /** The pools that removed this host from `open` because it was busy. */
  readonly parkedIn: Set<Pool> = new Set();
  /** Sources that failed to serve this host, mapped to the time until which it avoids them. */
  readonly avoided: Map<string, number> = new Map();
  /**
   * Sources that stalled an urgent stream to this host, mapped to the time until which they rank last for urgent
   * streams.
   */
  readonly stalledPeers: Map<string, number> = new Map();
  /** Readers that this host failed to serve, mapped to the expiry time of their complaint. */
  readonly complaints: Map<string, number> = new Map();
  /** Until when the host is a leaf: a slow receiver that serves only complete segments. 0 if it is not a leaf. */
  leafUntilMs = 0;
  isSuspended = false;
  /** Total size of the probes against this node: segments that a seeder sent in its place to compare their speeds. */
  probedBytes = 0;
  /** For a root, the last stream that it completed. */
  lastSent: { readonly reader: PeerId; readonly rate: number; readonly atMs: number } | undefined;
  /** The earliest time at which this host's speed can next be compared with a seeder's. */
  nextProbeAtMs: number = -Infinity;
  /** When the host last reported that its own download limit held it back. */
  throttledAtMs: number = -Infinity;
  /** Bytes received since the last measurement, and the current and peak smoothed rates in bytes per second. */
  receivedBytes = 0;
  receiveRate = 0;
  peakRate = 0;
  /** Bytes sent since the last measurement and the smoothed send rate, as reported by the host's readers. */
  sentBytes = 0;
  sendRate = 0;
  /**
   * Combined rate of the host's incoming streams in bytes per second, as of their last progress. Excludes idle time. 0
   * if unknown.
   */
  linkRate = 0;
  /** For how long, and until when, in-flight data from streams that the host dropped may still occupy its link. */
  drainingMs = 0;
  drainedAtMs: number = -Infinity;
  /** How long the host has had needs, and how long it has had at most one incoming stream despite those needs. */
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

/** A pack that at least one host needs. */
export interface Pack {
  readonly id: PackId;
  readonly segments: Map<number, Segment>;
  readonly holders: Set<Host>;
  advancedAtMs: number;
}

/** The nodes, in one zone or cluster-wide, that have a complete segment or are receiving all of it. */
export interface Pool {
  readonly segment: Segment;
  readonly sources: Set<Host>;
  /** The sources that may have a free slot. Busy ones are removed lazily during a search. */
  readonly open: Set<Host>;
  readonly waiting: Set<Need>;
}

const createPool = (segment: Segment): Pool => ({ segment, sources: new Set(), open: new Set(), waiting: new Set() });

/** A segment that at least one host needs. */
export class Segment {
  readonly pack: Pack;
  readonly index: number;
  readonly all: Pool = createPool(this);
  readonly zones: Map<string, Pool> = new Map();
  readonly seeders: Set<Host> = new Set();
  /** Keyed by reader. Following `from` through this map never forms a cycle. */
  readonly streams: Map<PeerId, Stream> = new Map();
  /** Total demand, in segments: the sum of `share` over the waiting needs. */
  demand = 0;
  /** The stream from a root that the other hosts are waiting for, and the number of streams from roots so far. */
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
  /** The source pool of the host's zone. */
  readonly zonePool: Pool;
  /** Position in the order that the host requested its segments. */
  readonly rank: number;
  bytes = 1;
  share = 0;
  /** The fraction of the segment that the host already had when the need was created. */
  cachedShare = 0;
  /** See `UrgentNeed.position`. Undefined if the need is not urgent. */
  urgentPosition: number | undefined;
  /** See `StreamProgress.position`. */
  streamPosition = 0;
  hasOrigin = false;
  /** See `PackNeed.isBackground`. */
  isBackground = false;
  stream: Stream | undefined;
  permille = 0;
  /**
   * Whether this tracker has assigned a stream for the need. Prevents a delayed progress report from reviving a
   * canceled stream.
   */
  wasAssigned = false;
  isUnavailable = false;
  /** Partial holders that turned out not to have the needed chunks. */
  tried: readonly PeerId[] = [];
  /** The number of streams for this need that were too slow or failed. A miss at a partial holder does not count. */
  failures = 0;

  constructor(host: Host, segment: Segment, rank: number) {
    this.host = host;
    this.segment = segment;
    this.zonePool = segment.poolOf(host);
    this.rank = rank;
  }

  /** The index within the segment of the next chunk that the host should receive. */
  get position(): number {
    return Math.max(this.urgentPosition ?? 0, this.streamPosition);
  }
}

export class Stream {
  readonly need: Need;
  /** Undefined if the source is the origin. */
  readonly from: PeerId | undefined;
  readonly isWhole: boolean;
  /** Whether the need was urgent when the stream started. */
  readonly isUrgent: boolean;
  /** The number of hops from the top of the distribution tree when the stream started. */
  readonly depth: number;
  /**
   * Undefined if the stream is broken, or if it was adopted from a previous tracker and its source has not joined yet.
   */
  source: Host | undefined;
  /** Whether, when the stream started, the source had only part of the segment and was not receiving the rest. */
  isFromPart = false;
  /**
   * True if the stream has lost its source. A broken stream keeps its downstream readers until the next scheduling
   * round reassigns it.
   */
  isBroken = false;
  reportedAtMs: number;
  /** Milliseconds since the host last reported on the stream. */
  silentMs = 0;
  /**
   * Elapsed time and bytes received: in total, since the stream last kept pace with others, and since it last made
   * significant progress.
   */
  readonly total = { ms: 0, bytes: 0 };
  readonly lag = { ms: 0, bytes: 0 };
  readonly stall = { ms: 0, bytes: 0 };
  /** For urgent needs, the time and bytes since the stream last advanced by a fraction of a chunk. */
  readonly urgentStall = { ms: 0, bytes: 0 };

  constructor(need: Need, from: PeerId | undefined, isWhole: boolean, nowMs: number) {
    this.need = need;
    this.from = from;
    this.isWhole = isWhole;
    this.reportedAtMs = nowMs;
    this.isUrgent = need.urgentPosition !== undefined;
    this.depth = 1 + (this.parent?.depth ?? 0);
  }

  /** The upstream stream, if the source is itself still receiving the segment. */
  get parent(): Stream | undefined {
    return relayedBy(this.from, this.need.segment);
  }
}

/**
 * The incoming stream that a host relays. Seeders never relay: they send only what they have, even while fetching the
 * segment.
 */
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

/**
 * Bit offsets into a `Host.holdings` mask, which has 64 bits for each of the three kinds. A segment is `SEEN` if it is
 * complete and this tracker saw its stream finish.
 */
export const WHOLE = 0;
export const PARTIAL = 64;
export const SEEN = 128;
const bits = Array.from({ length: 192 }, (_, index) => 1n << BigInt(index));
export const bitOf = (kind: number, segment: number): bigint => (segment < 64 ? (bits[kind + segment] ?? 0n) : 0n);

export function holds(host: Host, pack: PackId, segment: number, kind: number = WHOLE): boolean {
  return ((host.holdings.get(pack) ?? 0n) & bitOf(kind, segment)) !== 0n;
}

/** Whether an urgent need would have to wait for the source's own incoming stream to deliver other chunks first. */
export function isBehind(source: Host, need: Need): boolean {
  const relay = relayedBy(source.peer, need.segment);
  if (relay === undefined || need.urgentPosition === undefined) return false;
  const lead = relay.need.position - need.position;
  // A non-urgent stream can be slow to deliver its next chunk, so such a relay must be strictly ahead. A need for the
  // entire segment accepts a relay at the same position, so that the segment is read from a seeder only once.
  return relay.isUrgent || need.share === 1 ? lead < 0 : lead <= 0;
}

/** An urgent partial stream carries only a few chunks, which its source may not have. No other host depends on it. */
export const isUrgentPart = ({ isUrgent, isWhole }: Stream): boolean => isUrgent && !isWhole;

/** Whether the source's relay chain is intact and does not pass through the host that needs the segment. */
export function canFeed(source: Host, { host, segment }: Need): boolean {
  for (let stream = relayedBy(source.peer, segment); stream !== undefined; stream = stream.parent)
    if (stream.source === undefined || stream.source === host) return false;
  return source !== host;
}
