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

/** As long as a real peer id, so that messages have their real size. */
const PEER_ID_LENGTH = 52;

/** A node or a seeder. Its cache survives a restart, and all else belongs to one process. */
export class SimHost implements Host {
  readonly world: World;
  readonly endpoint: number;
  readonly peer: PeerId;
  readonly isSeeder: boolean;
  readonly cache: SimCache = new SimCache();
  readonly downloads: Set<Download> = new Set();
  /** The downloads that wait for the descriptor of each pack. They share one request. */
  readonly descriptorSearches: Map<SimPack, (() => void)[]> = new Map();
  client: SimClient = new SimClient(this);
  fetcher: SimFetcher = new SimFetcher(this);
  quota: SimQuota;
  /** Only seeders use it. They do not restart. */
  readonly seeding: SimSeeding = new SimSeeding(this);
  lie: Extract<StormFault, { readonly kind: 'lie' }>['lie'] | undefined;
  isAlive = true;
  /** Grows with each death. */
  life = 0;
  /** Undefined until a host has chosen it. */
  runningTracker: SimTracker | undefined;
  /** Idle data connections: the life of the source for each of them. */
  readonly #connections = new Map<Host, number[]>();
  /** Timers that were due during a stall. */
  #late: (() => void)[] = [];

  constructor(world: World, endpoint: number) {
    this.world = world;
    this.endpoint = endpoint;
    this.isSeeder = endpoint >= world.storm.hosts.length;
    this.peer = `${this.isSeeder ? 'seeder' : 'host'}${endpoint}`
      .replaceAll('0', 'o')
      .padEnd(PEER_ID_LENGTH, 'x') as PeerId;
    this.quota = new SimQuota(this);
  }

  /** Whether the host tells the tracker that it has all segments. */
  get claimsEverything(): boolean {
    return this.lie !== undefined && this.lie !== 'badChunks';
  }

  tracker(): SimTracker {
    this.runningTracker ??= new SimTracker(this);
    return this.runningTracker;
  }

  /** A timer of this process. It never runs after the process has died, and it is late after a stall. */
  after(ms: number, run: () => void): void {
    const { queue, wire } = this.world;
    const { life } = this;
    queue.at(queue.nowMs + ms, () => {
      if (this.life !== life || !this.isAlive) return;
      if (wire.isStalled(this.endpoint)) this.#late.push(run);
      else run();
    });
  }

  /** A stall has ended. */
  resume(): void {
    for (const run of this.#late.splice(0)) this.after(0, run);
  }

  /** Takes an idle data connection to the source. False: there is none. */
  takeConnection(source: Host): boolean {
    return this.#connections.get(source)?.pop() === source.life;
  }

  keepConnection(source: Host): void {
    this.#connections.set(source, [...(this.#connections.get(source) ?? []), source.life]);
  }

  die(): void {
    this.isAlive = false;
    this.life += 1;
    for (const download of this.downloads) download.pause();
    this.fetcher.close();
    this.client.session = undefined;
    this.runningTracker?.sessions.clear();
    this.runningTracker = undefined;
    this.descriptorSearches.clear();
    this.#connections.clear();
    this.#late = [];
  }

  /** Starts a new process. The client of each open download asks again. */
  restart(): void {
    this.isAlive = true;
    this.client = new SimClient(this);
    this.fetcher = new SimFetcher(this);
    this.quota = new SimQuota(this);
    for (const download of this.downloads) download.start();
  }
}
