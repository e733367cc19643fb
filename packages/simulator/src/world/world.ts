// The simulation's components refer to each other through these interfaces. The `Sim*` classes implement and document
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

/** Deliberate bugs that tests inject to prove that the invariant checks detect them. */
export interface Defects {
  readonly skipsVerification?: boolean;
  readonly ignoresLimit?: boolean;
  readonly wrapScheduler?: (scheduler: Scheduler) => Scheduler;
}

type Counter = 'streams' | 'replaced' | 'connections' | 'takeovers' | 'directReads' | 'wastedBytes' | 'finished';

/** The state shared by all components of a simulation. */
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
  readonly publicImages: ReadonlySet<number>;
  /** The time of day at which the simulation starts. */
  readonly timeOfDayMs: number;
  /** The cluster-wide limit on reads from the Glance store. */
  readonly limit: OriginLimit;
  /** How new reads from Glance fail, or undefined while Glance is healthy. */
  readonly glance: { fails: Extract<StormFault, { readonly kind: 'originFails' }>['how'] | undefined };
  readonly counts: Record<Counter, number>;
  readonly unshelves: SimulatedUnshelve[];
  /** The indexes of the unshelves whose download has finished, but whose disk is still being copied. */
  readonly copying: Set<number>;
  readonly invariants: Invariants;
  readonly defects: Defects;
  readonly trace: TraceSink | undefined;
  /** The nodes followed by the seeders, indexed by endpoint. */
  readonly hosts: readonly Host[];
  /** Tracker candidates in order of preference, with the seeders first. */
  readonly candidates: readonly Host[];
  hostOf(peer: PeerId): Host;
  /** Starts the trace spans for a stream. If `source` is undefined, the stream comes from Glance. */
  traceStream(reader: Host, source: Host | undefined, segment: Segment, bytes: number): readonly number[];
}

/** For each pack, the hosts that have requested its descriptor, and the requests waiting on each of those hosts. */
type Requesters = Map<SimPack, { readonly order: Host[]; readonly waiting: Map<Host, (() => void)[]> }>;

/** A node or a seeder. */
export interface Host {
  readonly world: World;
  readonly endpoint: number;
  readonly peer: PeerId;
  readonly isSeeder: boolean;
  readonly cache: SimCache;
  readonly downloads: Set<Download>;
  /** The images that the host has already copied into a disk or base file. */
  readonly copiedImages: Set<number>;
  /** Image data received so far, by source. */
  readonly receivedBytes: Record<'peer' | 'seeder' | 'origin', number>;
  readonly descriptorSearches: Map<SimPack, (() => void)[]>;
  readonly client: Client;
  readonly fetcher: Fetcher;
  readonly quota: Quota;
  readonly seeding: Seeding;
  maliciousBehavior: Extract<StormFault, { readonly kind: 'malicious' }>['behavior'] | undefined;
  readonly claimsEverything: boolean;
  readonly isAlive: boolean;
  readonly generation: number;
  readonly runningTracker: Tracker | undefined;
  tracker(): Tracker;
  after(ms: number, run: () => void): void;
  resume(): void;
  takeConnection(source: Host): boolean;
  keepConnection(source: Host): void;
  die(): void;
  restart(): void;
}

export interface Seeding {
  poll(host: Host, image: number): boolean;
}

export interface Download {
  start(): void;
  pause(): void;
}

/** A host's connection to a tracker. Each side closes it independently. */
export interface Session {
  readonly host: Host;
  readonly tracker: Tracker;
  /** The last time that the host could reach the tracker. */
  reachedAtMs: number;
}

export interface Client {
  readonly session: Session | undefined;
  send(bytes: number, handle: (session: Session) => void): void;
  connectImmediately(): void;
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

/** Models one call to `Swarm.fetch`. */
export interface Fetch {
  readonly wants: SegmentChunks;
  /** The segments in which some wanted chunks are still missing. */
  readonly open: Set<Segment>;
  receivedBytes: number;
  /** When the tracker last reported that other hosts are receiving this fetch's packs. */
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
  /** A read transfers data only while it has a slot, and the tracker can revoke the slot. */
  hasSlot: boolean;
}

export interface Quota {
  readonly link: Link | undefined;
  openRead(): ReadSlot;
  release(read: ReadSlot): void;
  onConnect(): void;
  onDisconnect(): void;
  onNotice(notice: QuotaNotice): void;
}
