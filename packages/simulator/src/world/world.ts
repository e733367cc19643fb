import type { PeerId } from '@quarry/content';
import { createSeededRandom } from '@quarry/runtime';
import type { Random } from '@quarry/runtime';
import type { Storm } from '@quarry/scenario';
import { neighbourDefaults, neighboursOf } from '@quarry/swarm/scheduler';
import { EventQueue } from '../engine/event-queue.ts';
import { FlowNetwork } from '../engine/flow-network.ts';
import type { SimulatedUnshelve } from '../simulation.ts';
import type { TraceSink } from '../trace.ts';
import { connect, createGossip, wantsNewsMs } from './gossip.ts';
import type { SimGossip } from './gossip.ts';
import { createInvariants } from './invariants.ts';
import type { Invariants } from './invariants.ts';
import { settleBudgets } from './sim-budget.ts';
import { endpointOf, peerOf, SimNode } from './sim-node.ts';
import { createSimPacks, masksOfRuns } from './sim-packs.ts';
import type { SimPacks } from './sim-packs.ts';
import { SimSeeder } from './sim-seeder.ts';
import type { SimStore } from './sim-store.ts';
import { createTopology, createTransfers, pacedTransfers, tracedTransfers } from './transfers.ts';
import type { Topology, Transfers } from './transfers.ts';
import { createWire } from './wire.ts';
import type { Wire } from './wire.ts';

/** The shared parts of a simulation. */
export interface World {
  readonly storm: Storm;
  readonly queue: EventQueue;
  readonly net: FlowNetwork;
  readonly random: Random;
  readonly packs: SimPacks;
  readonly topology: Topology;
  readonly wire: Wire;
  readonly transfers: Transfers;
  readonly gossip: SimGossip;
  readonly store: SimStore;
  readonly counts: Record<'wastedBytes' | 'busy' | 'absent' | 'bans' | 'seeks' | 'tells' | 'finished', number>;
  readonly unshelves: SimulatedUnshelve[];
  readonly invariants: Invariants;
  /** Whether hosts verify what they receive. False only in the test of the rule against bad chunks. */
  readonly verifies: boolean;
  readonly trace: TraceSink | undefined;
  /** Ordered by endpoint. */
  readonly nodes: readonly SimNode[];
  readonly seeders: readonly SimSeeder[];
}

/** The rates of all flows are computed at most this many times while the fastest link carries one piece. */
const QUANTA_PER_PIECE = 8;

/** Creates the state just before the storm: the hosts are connected, and know what the others have. */
export function createWorld(storm: Storm, trace?: World['trace'], verifies: boolean = true): World {
  const queue = new EventQueue();
  const random = createSeededRandom(storm.seed);
  const net = new FlowNetwork(queue, quantumOf(storm));
  const topology = createTopology(storm, net);
  const wire = createWire(queue, random, storm.control);
  const packs = createSimPacks(storm, random);
  const invariants = createInvariants(storm);
  const now = (): number => queue.nowMs;
  const transfers = pacedTransfers(createTransfers({ net, wire, topology, queue }));
  const nodes: SimNode[] = [];
  const seeders: SimSeeder[] = [];
  const liars = new Set(storm.faults.flatMap((fault) => (fault.kind === 'lie' ? [fault.host] : [])));
  const world: World = {
    storm,
    queue,
    net,
    random,
    packs,
    topology,
    wire,
    transfers: trace === undefined ? transfers : tracedTransfers(transfers, { trace, storm, now }),
    gossip: createGossip(() => world),
    store: { fails: undefined, wantedReads: 0, runningReads: 0 },
    invariants,
    verifies,
    counts: { wastedBytes: 0, busy: 0, absent: 0, bans: 0, seeks: 0, tells: 0, finished: 0 },
    unshelves: storm.unshelves.map(({ host, image, atMs }) => ({
      host,
      image,
      atMs,
      isHonest: !liars.has(host),
      endedMs: undefined,
    })),
    trace,
    nodes,
    seeders,
  };
  for (const endpoint of storm.hosts.keys()) nodes.push(new SimNode(world, endpoint));
  for (let i = 0; i < storm.origin.seeders; i += 1) seeders.push(new SimSeeder(world, storm.hosts.length + i));
  for (const { host, run } of storm.holdings) hold(world, host, [run]);
  for (const node of nodes) {
    updateMembers(node);
    node.handle({ kind: 'seeders', count: seeders.length });
    for (const seeder of seeders) node.meet(seeder.endpoint, 'seeder');
  }
  for (const [a, b] of neighbourPairs(storm)) connect(nodes[a] as SimNode, nodes[b] as SimNode);
  world.gossip.publishAll();
  settleBudgets(world);
  return world;
}

/** Informs a node about all members, as if it had run for long. */
function updateMembers(node: SimNode): void {
  const { nodes } = node.world;
  const members = nodes.filter((other) => other !== node).map((other) => other.peer);
  node.handle({ kind: 'members', members, newsMs: wantsNewsMs(nodes.length), isSettled: true });
}

function quantumOf(storm: Storm): number {
  const fastest = Math.max(...storm.hosts.map((host) => Math.min(host.upBytesPerSecond, 1e12)));
  return storm.hosts.length <= 8 ? 0 : ((1024 * 1024) / fastest / QUANTA_PER_PIECE) * 1000;
}

function hold(world: World, host: number, runs: Parameters<typeof masksOfRuns>[1]): void {
  for (const [pack, masks] of masksOfRuns(world.storm, runs)) {
    const have = world.nodes[host]?.masksOf(pack);
    if (have) for (const [piece, mask] of masks.entries()) have[piece] = (have[piece] ?? 0) | mask;
  }
}

/** The connections between hosts by the daemon's rule, when all hosts know each other. */
function neighbourPairs(storm: Storm): [number, number][] {
  const members = storm.hosts.map(({ zone }, endpoint) => ({
    peer: peerOf(endpoint),
    role: 'node' as const,
    zone: `zone ${zone}`,
  }));
  const pairs: [number, number][] = [];
  for (const [endpoint, self] of members.entries()) {
    const others = members.filter((other) => other !== self);
    for (const peer of neighboursOf(self, others, neighbourDefaults)) {
      const other = endpointOf(peer as PeerId);
      if (other > endpoint) pairs.push([endpoint, other]);
    }
  }
  return pairs;
}
