import type { PeerId } from '@quarry/content';
import type { StormFault } from '@quarry/scenario';
import { SimClient } from './sim-client.ts';
import { SimFetcher } from './sim-fetcher.ts';
import type { SimPack } from './sim-packs.ts';
import { SimQuota } from './sim-quota.ts';
import { SimSeeding } from './sim-seeding.ts';
import { SimCache } from './sim-cache.ts';
import { SimTracker } from './sim-tracker.ts';
import type { Download, Host, World } from './world.ts';

/** The length of a real peer ID, so that messages have realistic sizes. */
const PEER_ID_LENGTH = 52;

/** A simulated node or seeder. Its cache survives a restart, while all other state belongs to the current process. */
export class SimHost implements Host {
  readonly world: World;
  readonly endpoint: number;
  readonly peer: PeerId;
  readonly isSeeder: boolean;
  readonly cache: SimCache = new SimCache();
  readonly downloads: Set<Download> = new Set();
  readonly copiedImages: Set<number> = new Set();
  readonly receivedBytes: Host['receivedBytes'] = { peer: 0, seeder: 0, origin: 0 };
  /** The downloads waiting for each pack's descriptor, which share a single request. */
  readonly descriptorSearches: Map<SimPack, (() => void)[]> = new Map();
  client: SimClient = new SimClient(this);
  fetcher: SimFetcher = new SimFetcher(this);
  quota: SimQuota;
  /** Used only by seeders, which never restart in the simulation. */
  readonly seeding: SimSeeding = new SimSeeding(this);
  maliciousBehavior: Extract<StormFault, { readonly kind: 'malicious' }>['behavior'] | undefined;
  isAlive = true;
  /** Incremented each time the process dies. */
  generation = 0;
  /** Undefined until some host has chosen this one as its tracker. */
  runningTracker: SimTracker | undefined;
  /** Idle data connections by source, each recorded as the source's `generation` so that stale ones can be detected. */
  readonly #connections = new Map<Host, number[]>();
  /** Timers that expired during a stall. */
  #deferredTimers: (() => void)[] = [];

  constructor(world: World, endpoint: number) {
    this.world = world;
    this.endpoint = endpoint;
    this.isSeeder = endpoint >= world.storm.hosts.length;
    this.peer = `${this.isSeeder ? 'seeder' : 'host'}${endpoint}`
      .replaceAll('0', 'o')
      .padEnd(PEER_ID_LENGTH, 'x') as PeerId;
    this.quota = new SimQuota(this);
  }

  /** Whether the host falsely reports to the tracker that it has all segments. */
  get claimsEverything(): boolean {
    return this.maliciousBehavior !== undefined && this.maliciousBehavior !== 'badChunks';
  }

  tracker(): SimTracker {
    this.runningTracker ??= new SimTracker(this);
    return this.runningTracker;
  }

  /**
   * Sets a timer in this host's process. It never fires after the process dies, and is deferred while the host is
   * stalled.
   */
  after(ms: number, run: () => void): void {
    const { queue, wire } = this.world;
    const { generation } = this;
    queue.at(queue.nowMs + ms, () => {
      if (this.generation !== generation || !this.isAlive) return;
      if (wire.isStalled(this.endpoint)) this.#deferredTimers.push(run);
      else run();
    });
  }

  /** Runs the deferred timers when a stall ends. */
  resume(): void {
    for (const run of this.#deferredTimers.splice(0)) this.after(0, run);
  }

  /** Takes an idle data connection to the source from the pool. Returns false if there is no usable one. */
  takeConnection(source: Host): boolean {
    return this.#connections.get(source)?.pop() === source.generation;
  }

  keepConnection(source: Host): void {
    this.#connections.set(source, [...(this.#connections.get(source) ?? []), source.generation]);
  }

  die(): void {
    this.isAlive = false;
    this.generation += 1;
    for (const download of this.downloads) download.pause();
    this.fetcher.close();
    this.seeding.close();
    this.client.session = undefined;
    this.runningTracker?.sessions.clear();
    this.runningTracker = undefined;
    this.descriptorSearches.clear();
    this.#connections.clear();
    this.#deferredTimers = [];
  }

  /** Starts a new process. Each unfinished download restarts, as if its client had retried. */
  restart(): void {
    this.isAlive = true;
    this.client = new SimClient(this);
    this.fetcher = new SimFetcher(this);
    this.quota = new SimQuota(this);
    for (const download of this.downloads) download.start();
  }
}
