// The parts of a simulation refer to each other through these interfaces. The classes `Sim…` implement and describe
// them.
import type { PeerId } from '@quarry/content';
import type { Random } from '@quarry/runtime';
import type { Storm, StormFault } from '@quarry/scenario';
import type {
  OriginLimit,
  QuotaNotice,
  QuotaUpdate,
  Scheduler,
  SegmentNotice,
  SegmentUpdate,
} from '@quarry/tracker/decisions';
import type { EventQueue } from '../engine/event-queue.ts';
import type { FlowNetwork, Link } from '../engine/flow-network.ts';
import type { SimulatedUnshelve } from '../simulation.ts';
import type { TraceSink } from '../trace.ts';
import type { Invariants } from './invariants.ts';
import type { Segment, SegmentChunks, SimPack, SimPacks } from './sim-packs.ts';
import type { SimCache } from './sim-cache.ts';
import type { Topology } from './topology.ts';
import type { Wire } from './wire.ts';

/** Tests break the world with these, to show that the rules notice it. */
export interface Defects {
  readonly skipsVerification?: boolean;
  readonly ignoresLimit?: boolean;
  readonly wrapScheduler?: (scheduler: Scheduler) => Scheduler;
}

type Counter = 'streams' | 'replaced' | 'connections' | 'takeovers' | 'directReads' | 'wastedBytes' | 'finished';

/** The shared parts of a simulation. */
export interface World {
  readonly storm: Storm;
  readonly queue: EventQueue;
  readonly net: FlowNetwork;
  readonly random: Random;
  readonly packs: SimPacks;
  readonly topology: Topology;
  readonly wire: Wire;
  readonly requesters: Requesters;
  /** The images that have a signed manifest. */
  readonly signed: Set<number>;
  /** The time of day at the start of the storm. */
  readonly timeOfDayMs: number;
  /** The limit on the link of the image store. */
  readonly limit: OriginLimit;
  /** How new reads from Glance fail. Undefined: they work. */
  readonly glance: { fails: Extract<StormFault, { readonly kind: 'originFails' }>['how'] | undefined };
  readonly counts: Record<Counter, number>;
  readonly unshelves: SimulatedUnshelve[];
  readonly invariants: Invariants;
  readonly defects: Defects;
  readonly trace: TraceSink | undefined;
  /** The nodes and then the seeders, by endpoint. */
  readonly hosts: readonly Host[];
  /** The order in which hosts choose their tracker: the seeders first. */
  readonly candidates: readonly Host[];
  hostOf(peer: PeerId): Host;
  /** Begins the spans of a stream in the trace. Without a source, it comes from Glance. */
  traceStream(reader: Host, source: Host | undefined, segment: Segment, bytes: number): readonly number[];
}

/** The hosts that have asked for the descriptor of each pack, and the requests that wait for each of them. */
type Requesters = Map<SimPack, { readonly order: Host[]; readonly waiting: Map<Host, (() => void)[]> }>;

/** A node or a seeder. */
export interface Host {
  readonly world: World;
  readonly endpoint: number;
  readonly peer: PeerId;
  readonly isSeeder: boolean;
  readonly cache: SimCache;
  readonly downloads: Set<Download>;
  readonly descriptorSearches: Map<SimPack, (() => void)[]>;
  readonly client: Client;
  readonly fetcher: Fetcher;
  readonly quota: Quota;
  readonly seeding: { request(image: number): void };
  lie: Extract<StormFault, { readonly kind: 'lie' }>['lie'] | undefined;
  readonly claimsEverything: boolean;
  readonly isAlive: boolean;
  readonly life: number;
  readonly runningTracker: Tracker | undefined;
  tracker(): Tracker;
  after(ms: number, run: () => void): void;
  resume(): void;
  takeConnection(source: Host): boolean;
  keepConnection(source: Host): void;
  die(): void;
  restart(): void;
}

export interface Download {
  start(): void;
  pause(): void;
}

/** The connection of a host to a tracker. Each side closes it by itself. */
export interface Session {
  readonly host: Host;
  readonly tracker: Tracker;
  /** When a message could last pass. */
  reachedAtMs: number;
}

export interface Client {
  readonly session: Session | undefined;
  send(bytes: number, handle: (session: Session) => void): void;
  connectAtOnce(): void;
  check(): void;
  lose(): void;
}

export interface Tracker {
  readonly host: Host;
  readonly sessions: ReadonlyMap<Host, Session>;
  readonly scheduler: Scheduler;
  readonly isSettling: boolean;
  accept(session: Session, onReady: () => void): void;
  join(session: Session): void;
  leave(session: Session): void;
  updateSegments(session: Session, update: SegmentUpdate): void;
  updateQuota(session: Session, update: QuotaUpdate): void;
}

/** A call of `Swarm.fetch`. */
export interface Fetch {
  readonly wants: SegmentChunks;
  /** The segments of which wanted chunks are not present yet. */
  readonly open: Set<Segment>;
  receivedBytes: number;
  /** When the tracker last said that other hosts receive its packs. */
  spreadAtMs: number;
  readonly onDone: () => void;
}

export interface Fetcher {
  fetch(wants: SegmentChunks, onDone: () => void): Fetch;
  abort(fetch: Fetch): void;
  cached(segments: readonly Segment[]): void;
  expects(segment: Segment, chunk: number): boolean;
  readsOrigin(fetch: Fetch): boolean;
  onConnect(): void;
  onNotice(notice: SegmentNotice): void;
}

export interface ReadSlot {
  /** A read without a slot takes no bytes. It can lose its slot. */
  hasSlot: boolean;
}

export interface Quota {
  readonly link: Link | undefined;
  openRead(): ReadSlot;
  release(read: ReadSlot): void;
  onConnect(): void;
  onNotice(notice: QuotaNotice): void;
}
