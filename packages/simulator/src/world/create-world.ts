import type { PeerId } from '@quarry/content';
import { createSeededRandom } from '@quarry/runtime';
import { unreadImagesOf, visibilities } from '@quarry/scenario';
import type { Storm } from '@quarry/scenario';
import { EventQueue } from '../engine/event-queue.ts';
import { FlowNetwork } from '../engine/flow-network.ts';
import { tracePlaces } from '../trace.ts';
import type { TraceSink } from '../trace.ts';
import { createInvariants } from './invariants.ts';
import { SimHost } from './sim-host.ts';
import { unseededPacks } from './sim-seeding.ts';
import { createSimPacks } from './sim-packs.ts';
import { createTopology } from './topology.ts';
import { Wire } from './wire.ts';
import type { Defects, Host, World } from './world.ts';

/** Creates the initial simulation state, in which all hosts are already connected to the tracker. */
export function createWorld(storm: Storm, trace?: TraceSink, defects: Defects = {}): World {
  const queue = new EventQueue();
  const random = createSeededRandom(storm.seed);
  const topology = createTopology(storm);
  const packs = createSimPacks(storm);
  const hosts: Host[] = [];
  const candidates: Host[] = [];
  const byPeer = new Map<PeerId, Host>();
  const maliciousHosts = new Set(storm.faults.flatMap((fault) => (fault.kind === 'malicious' ? [fault.host] : [])));
  const { names } = tracePlaces(storm);
  const { budgetBytesPerSecond: bytesPerSecond, budgetReads: reads } = storm.origin;
  const unreadImages = unreadImagesOf(storm);
  const world: World = {
    storm,
    queue,
    net: new FlowNetwork(queue, Math.max(1, ...storm.hosts.map((host) => host.downBytesPerSecond))),
    random,
    packs,
    topology,
    wire: new Wire(queue, random, storm, topology),
    limit: defects.ignoresLimit === true ? { bytesPerSecond: Infinity, reads: Infinity } : { bytesPerSecond, reads },
    requesters: new Map(),
    signed: new Set(storm.images.keys()).difference(unreadImages),
    publicImages: new Set(visibilities(storm).flatMap((visibility, image) => (visibility === 'public' ? [image] : []))),
    timeOfDayMs: Math.floor(86_400_000 * random.next()),
    glance: { fails: undefined },
    counts: { streams: 0, replaced: 0, connections: 0, takeovers: 0, directReads: 0, wastedBytes: 0, finished: 0 },
    unshelves: storm.unshelves.map((one) => ({ ...one, isHonest: !maliciousHosts.has(one.host), endedMs: undefined })),
    copying: new Set(),
    invariants: createInvariants(storm, topology, () => queue.nowMs),
    defects,
    trace,
    hosts,
    candidates,
    hostOf(peer) {
      const host = byPeer.get(peer);
      if (!host) throw new TypeError(`the tracker referred to unknown peer ${peer}`);
      return host;
    },
    traceStream(reader, source, { of, segment }, bytes) {
      if (!trace) return [];
      const name = `pack ${of.index} segment ${segment}`;
      const from = source?.endpoint ?? topology.glance;
      const spans = [trace.begin(queue.nowMs, reader.endpoint, 'receive', name, { from: names[from] ?? '', bytes })];
      const facts = { to: names[reader.endpoint] ?? '', bytes };
      return [...spans, trace.begin(queue.nowMs, from, source ? 'send' : 'originRead', name, facts)];
    },
  };
  for (let endpoint = 0; endpoint < topology.glance; endpoint += 1) hosts.push(new SimHost(world, endpoint));
  for (const host of hosts) byPeer.set(host.peer, host);
  candidates.push(...hosts.slice(storm.hosts.length), ...hosts.slice(0, storm.hosts.length));
  const unseeded = unseededPacks(storm, unreadImages);
  const everything = packs.chunksOfRuns(
    storm.packs.flatMap(({ chunks }, pack) =>
      unseeded.has(pack) ? [] : [{ pack, firstChunk: 0, chunkCount: chunks }],
    ),
  );
  for (const host of hosts) if (host.isSeeder) host.cache.add(everything, -Infinity);
  for (const { host, run } of storm.holdings) hosts[host]?.cache.add(packs.chunksOfRuns([run]), -Infinity);
  for (const host of candidates) host.client.connectImmediately();
  return world;
}
