/** What the scheduler remembers. `registry.ts` keeps these objects consistent. */
import type { PackId, PeerId } from '@quarry/content';
import type { ScheduledHost } from '../segments/scheduler-port.ts';
import type { PackNeed } from '../segments/segment-messages.ts';

/** A host receives this many segments at once, and sends as many. Unequal numbers cost 15 to 35 % of time. */
export const STREAMS = 4;

/** A node, a seeder, or the origin, which is modelled as a seeder without an identity. */
export interface Host extends Omit<ScheduledHost, 'peer'> {
  readonly peer: PeerId;
  readonly joinedAtMs: number;
  /** Bits 0 to 63 are the whole segments, and bits 64 to 127 the partial ones. */
  readonly holdings: Map<PackId, bigint>;
  /** Needed packs that have no `Need` objects yet, because the host has enough to do. */
  readonly backlog: Map<PackId, PackNeed>;
  readonly needs: Map<Segment, Need>;
  /** The needs that have no stream, in the order of the host. */
  readonly queue: Need[];
  readonly receiving: Set<Stream>;
  readonly sending: Set<Stream>;
  /** Pools that have taken this host out of `open` because it was busy. */
  readonly parkedIn: Set<Pool>;
  /** Sources that have failed this host, and until when it does not read from them. */
  readonly avoided: Map<PeerId, number>;
  /** Machines that this host has failed, and until when that counts. */
  readonly complaints: Map<string, number>;
  /** Maximum number of streams that the host sends. */
  slots: number;
  /** A leaf receives slowly. It passes a segment on only when it has all of it. 0: no leaf. */
  leafUntilMs: number;
  setAside: { readonly reason: string; readonly untilMs: number } | undefined;
  /** How often the host was set aside. Each time lasts longer. */
  offences: number;
  /** Bytes since the last measurement, and smoothed bytes per second. */
  receivedBytes: number;
  receiveRate: number;
  peakRate: number;
  sendRate: number;
  /** The only machine from which the host has read since `atMs`. */
  onlySource: { readonly machine: string; readonly atMs: number } | undefined;
  nextProbeAtMs: number;
  /** The last choice found a segment that only a seeder or the origin can send. */
  waitsForRoot: boolean;
}

/** A pack that some host needs. */
export interface Pack {
  readonly id: PackId;
  readonly segments: Map<number, Segment>;
  readonly holders: Set<Host>;
  /** When a stream of the pack last advanced. */
  advancedAtMs: number;
}

/** The nodes that have a segment whole or receive all of it, in one zone or in all zones. */
export interface Pool {
  readonly segment: Segment;
  readonly sources: Set<Host>;
  /** The sources that may have a free slot. A search removes the busy ones. */
  readonly open: Set<Host>;
  /** The needs that have no stream. */
  readonly waiting: Set<Need>;
}

/** A segment that some host needs. */
export interface Segment {
  readonly pack: Pack;
  readonly index: number;
  all: Pool;
  readonly zones: Map<string, Pool>;
  readonly seeders: Set<Host>;
  /** By reader. Following `from` through this map never leads in a circle. */
  readonly streams: Map<PeerId, Stream>;
  /** Nodes whose stream has brought the whole segment. */
  readonly witnessed: Set<Host>;
  /** The sum of the shares of the waiting needs, in segments. */
  demand: number;
  /** The stream that reads the segment from the origin. */
  fromOrigin: Stream | undefined;
  /** How many streams have taken the segment from a seeder or the origin. */
  rootStreams: number;
}

export interface Need {
  readonly host: Host;
  readonly segment: Segment;
  /** The pool of the host's zone. */
  readonly near: Pool;
  /** Position in the order of the host. */
  readonly rank: number;
  bytes: number;
  share: number;
  hasOrigin: boolean;
  stream: Stream | undefined;
  permille: number;
  /** Progress of a stream that this tracker has ended must not start it again. */
  wasAssigned: boolean;
  isUnavailable: boolean;
  /** Hosts that turned out not to have the needed chunks. */
  tried: PeerId[] | undefined;
  /** How many streams for this need were too slow. */
  lags: number;
  /** After a seeder or the origin has failed, the host does not ask them again before this time. */
  retryAtMs: number;
}

export interface Stream {
  readonly need: Need;
  /** Undefined: the origin. */
  readonly from: PeerId | undefined;
  /** Undefined while the source of an adopted stream has not joined. */
  source: Host | undefined;
  readonly isWhole: boolean;
  readonly beganAtMs: number;
  readonly beganAtPermille: number;
  /** The stream has no source any more. It keeps its readers until the next decision gives it one. */
  isBroken: boolean;
  /** Milliseconds since the host last named the stream. */
  silentMs: number;
  reportedAtMs: number;
  /** For how long the stream has been too slow, and where it was before. */
  lagMs: number;
  lagPermille: number;
  /** For how long the stream has hardly advanced, and where it was before. */
  stallMs: number;
  stallPermille: number;
  /** Set if the stream tests whether a seeder is much faster than this node, which sent at this rate. */
  probed: { readonly source: Host; readonly rate: number } | undefined;
}

export function createHost(host: ScheduledHost, nowMs: number): Host {
  const { peer, zone, machine, isSeeder, bytesPerSecond } = host;
  return {
    peer,
    zone,
    machine,
    isSeeder,
    bytesPerSecond,
    joinedAtMs: nowMs,
    holdings: new Map(),
    backlog: new Map(),
    needs: new Map(),
    queue: [],
    receiving: new Set(),
    sending: new Set(),
    parkedIn: new Set(),
    avoided: new Map(),
    complaints: new Map(),
    slots: STREAMS,
    leafUntilMs: 0,
    setAside: undefined,
    offences: 0,
    receivedBytes: 0,
    receiveRate: 0,
    peakRate: 0,
    sendRate: 0,
    onlySource: undefined,
    nextProbeAtMs: 0,
    waitsForRoot: false,
  };
}

const bits = Array.from({ length: 128 }, (_, index) => 1n << BigInt(index));
export const wholeBit = (segment: number): bigint => bits[segment] ?? 0n;
export const partialBit = (segment: number): bigint => bits[64 + segment] ?? 0n;

export function holds(host: Host, segment: Segment, bit: (segment: number) => bigint = wholeBit): boolean {
  return ((host.holdings.get(segment.pack.id) ?? 0n) & bit(segment.index)) !== 0n;
}

/** The stream by which the source of this stream still receives the segment. */
export function parentOf(stream: Stream): Stream | undefined {
  return stream.from === undefined ? undefined : stream.need.segment.streams.get(stream.from);
}

/** The streams that read this segment from the host. */
export function readersOf(host: Host, segment: Segment): Stream[] {
  return [...host.sending].filter((stream) => stream.need.segment === segment);
}

/** The number of relays above and including `source`. Infinity if the bytes would come through `reader`, or not come. */
export function depthOf(source: PeerId, segment: Segment, reader: Host): number {
  let depth = 0;
  if (source === reader.peer) return Infinity;
  for (let stream = segment.streams.get(source); stream !== undefined; stream = parentOf(stream)) {
    if (stream.isBroken || stream.from === reader.peer) return Infinity;
    depth += 1;
  }
  return depth;
}
