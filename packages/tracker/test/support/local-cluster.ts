// Real trackers and clients in one process, on a virtual clock.
import type { PeerId } from '@quarry/content';
import type { Network } from '@quarry/network';
import { createSeededRandom, createVirtualClock, silentLogger } from '@quarry/runtime';
import type { Clock, Random, VirtualClock } from '@quarry/runtime';
import { openTracker } from '../../src/index.ts';
import type { Member, OpenedTracker, Role } from '../../src/index.ts';
import { createMemoryNetworks } from './memory-network.ts';
import type { MemoryNetworks } from './memory-network.ts';

export interface HostOptions {
  readonly role?: Role;
  readonly zone?: string;
  /** The role that the host claims. Defaults to the role in its certificate. */
  readonly claimedRole?: Role;
  /** Defaults to all seeders, including those added later. */
  readonly bootstrap?: readonly PeerId[];
  /** How late each of the host's timers fires, to simulate a busy CPU. Defaults to 0. */
  readonly lateMs?: () => number;
}

export interface LocalHost extends OpenedTracker {
  readonly peer: PeerId;
  readonly network: Network;
  /** Stops the host abruptly and resets its connections. Use `close` for a graceful shutdown. */
  kill(): void;
  /**
   * Stops the tracker and its client but leaves the connections open, like a host that is too busy to send heartbeats.
   */
  stall(): void;
}

export interface LocalCluster {
  readonly clock: VirtualClock;
  readonly random: Random;
  readonly networks: MemoryNetworks;
  /** The hosts that all others treat as banned cluster-wide. */
  readonly expelled: Set<string>;
  /**
   * Creates a host. Register services on the result, then call its `start`. The name must be valid base58 (no 0, O, I
   * or l). Among hosts with the same role, the lowest name becomes the tracker. A host that is added again restores its
   * saved member list.
   */
  readonly add: (name: string, options?: HostOptions) => LocalHost;
}

function withLateTimers(clock: Clock, lateMs: () => number): Clock {
  return {
    now: () => clock.now(),
    wallMs: () => clock.wallMs(),
    cpuMs: () => clock.cpuMs(),
    sleep: (ms, options) => clock.sleep(ms + lateMs(), options),
    after: (ms, callback) => clock.after(ms + lateMs(), callback),
  };
}

export function createLocalCluster(clock: VirtualClock = createVirtualClock()): LocalCluster {
  const random = createSeededRandom(1);
  const networks = createMemoryNetworks(clock);
  const seeders: PeerId[] = [];
  const expelled = new Set<string>();
  const saved = new Map<PeerId, readonly Member[]>();
  const add: LocalCluster['add'] = (name, options = {}) => {
    const { role = 'node', zone = '', claimedRole = role, bootstrap = seeders } = options;
    const peer = name as PeerId;
    const network = networks.add(peer, { role, name: name.slice(-16), zone });
    if (role === 'seeder' && !seeders.includes(peer)) seeders.push(peer);
    const facts = { version: '0', dataAddresses: [] };
    const opened = openTracker({
      network,
      self: () => ({ peer, role: claimedRole, host: name.slice(-16), zone, addresses: network.addresses(), ...facts }),
      isExpelled: (other) => expelled.has(other),
      expectsPeers: bootstrap.some((other) => other !== peer),
      savedMembers: saved.get(peer) ?? [],
      saveMembers: (members) => saved.set(peer, members),
      clock: options.lateMs ? withLateTimers(clock, options.lateMs) : clock,
      random,
      logger: silentLogger,
    });
    let cancelRedial = (): void => {};
    const keepBootstrap = (): void => {
      for (const other of bootstrap) network.dial(other, []).catch(() => {});
      cancelRedial = clock.after(2000, keepBootstrap);
    };
    return {
      ...opened,
      peer,
      network,
      start() {
        opened.start();
        keepBootstrap();
      },
      close() {
        cancelRedial();
        opened.close();
        clock.after(1, () => void network.close()); // let the session close first
      },
      stall: () => opened.close(),
      kill() {
        cancelRedial();
        void network.close();
        opened.close();
      },
    };
  };
  return { clock, random, networks, expelled, add };
}
