import type { StormFault } from '@quarry/scenario';
import { bitCount } from '@quarry/swarm/scheduler';
import { tracePlaces } from '../trace.ts';
import { connect, DIAL_HOPS } from './gossip.ts';
import { updateMembers } from './sim-budget.ts';
import type { SimNode } from './sim-node.ts';
import { leaveInOrder } from './sim-seeder.ts';
import { DEAD_NOTICE_MS } from './wire.ts';
import type { World } from './world.ts';

/** Time that a restarted daemon needs to connect to another one. Random within these limits. */
const MIN_DIAL_MS = 200;
const MAX_DIAL_MS = 2000;
/** As in the daemon: maximum time that fetches wait for a first peer. */
const SETTLE_MS = 1000;

/** Schedules all faults of the storm. */
export function scheduleFaults(world: World): void {
  for (const fault of world.storm.faults) {
    at(world, fault.atMs, () => {
      begin(world, fault);
      trace(world, fault);
    });
  }
}

function trace({ trace: sink, queue, storm }: World, fault: StormFault): void {
  if (sink === undefined) return;
  const place = 'host' in fault ? fault.host : tracePlaces(storm).storm;
  const { kind, atMs, host: _place, untilMs, ...rest } = { host: undefined, untilMs: undefined, ...fault };
  const facts = Object.fromEntries(
    Object.entries(rest).map(([key, value]) => [key, Array.isArray(value) ? value.join(' ') : value]),
  );
  if (untilMs === undefined) return sink.mark(atMs, place, 'fault', kind, facts);
  const span = sink.begin(atMs, place, 'fault', kind, facts);
  if (untilMs < Infinity) queue.at(untilMs, () => sink.end(untilMs, span));
}

function begin(world: World, fault: StormFault): void {
  switch (fault.kind) {
    case 'kill':
      return kill(world, fault.host);
    case 'restart':
      return restart(world, fault.host, fault.tornChunks);
    case 'stall':
      world.wire.stall(fault.host, true);
      return at(world, fault.untilMs, () => {
        world.wire.stall(fault.host, false);
        world.nodes[fault.host]?.resume(fault.untilMs - fault.atMs);
      });
    case 'slowLink':
      slowLinks(world, fault.host, fault.factor);
      return at(world, fault.untilMs, () => slowLinks(world, fault.host, 1));
    case 'slowCpu':
      world.wire.slowDown(fault.host, 1 / fault.factor);
      return at(world, fault.untilMs, () => world.wire.slowDown(fault.host, 1));
    case 'lie': {
      const node = world.nodes[fault.host];
      if (!node) return;
      node.sender.lie = fault.lie;
      if (node.sender.showsEverything) for (const pack of world.packs.descriptors.keys()) node.board.boast(pack);
      return;
    }
    case 'partition': {
      const heal = world.wire.partition(new Set(fault.hosts));
      return at(world, fault.untilMs, heal);
    }
    case 'seedersLeave':
      for (const seeder of world.seeders) {
        if (fault.isOrderly) leaveInOrder(world, seeder, () => killSeeder(world, seeder.endpoint, true));
        else killSeeder(world, seeder.endpoint, false);
      }
      return;
    case 'originFails':
      world.store.fails = fault.how;
      return at(world, fault.untilMs, () => {
        world.store.fails = undefined;
      });
  }
}

function at(world: World, atMs: number, run: () => void): void {
  if (atMs !== Infinity) world.queue.at(atMs, run);
}

function slowLinks(world: World, host: number, factor: number): void {
  const { net, topology, storm } = world;
  const spec = storm.hosts[host];
  if (!spec) return;
  net.setLinkRate(topology.up[host] as number, spec.upBytesPerSecond * factor);
  net.setLinkRate(topology.down[host] as number, spec.downBytesPerSecond * factor);
}

function kill(world: World, host: number): void {
  const node = world.nodes[host];
  if (!node?.isAlive) return;
  const others = [...node.connections];
  node.die();
  world.wire.kill(host);
  world.queue.at(world.queue.nowMs + DEAD_NOTICE_MS, () => {
    if (node.isAlive) return;
    for (const other of others) world.nodes[other]?.part(host);
    for (const seeder of world.seeders) if (seeder.isAlive) seeder.peerGone(host);
    world.gossip.gone(node);
    updateMembers(world);
  });
}

function killSeeder(world: World, endpoint: number, isOrderly: boolean): void {
  const seeder = world.seeders.find((one) => one.endpoint === endpoint);
  if (!seeder?.isAlive) return;
  seeder.die();
  world.wire.kill(endpoint);
  world.queue.at(world.queue.nowMs + DEAD_NOTICE_MS, () => {
    const left = world.seeders.filter((one) => one.isAlive).length;
    for (const node of world.nodes) {
      node.part(endpoint);
      node.handle({ kind: 'seeders', count: left });
    }
    updateMembers(world, isOrderly ? [seeder.peer] : []);
  });
}

function restart(world: World, host: number, tornChunks: number): void {
  const node = world.nodes[host];
  if (!node || node.isAlive) return;
  tear(node, tornChunks);
  // All others notice the death now, because the new process does not know the old connections.
  for (const other of world.nodes) other.part(host);
  for (const seeder of world.seeders) if (seeder.isAlive) seeder.peerGone(host);
  world.wire.revive(host);
  node.restart();
  const seeders = world.seeders.filter((seeder) => seeder.isAlive);
  node.handle({ kind: 'seeders', count: seeders.length });
  const life = node.startedAtMs;
  const later = (ms: number, run: () => void): void =>
    void world.queue.at(world.queue.nowMs + ms, () => {
      if (node.isAlive && node.startedAtMs === life) run();
    });
  /** Fetches wait for the first connection, or for this time. */
  const join = (): void => {
    if (node.isJoined) return;
    node.isJoined = true;
    for (const pack of node.have.keys()) world.gossip.changed(node, pack);
    updateMembers(world);
    node.unshelver.beginAgain();
  };
  const dialMs = (): number => MIN_DIAL_MS + (MAX_DIAL_MS - MIN_DIAL_MS) * world.random.next();
  for (const { endpoint } of seeders) later(dialMs(), () => dial(endpoint, () => node.meet(endpoint, 'seeder')));
  for (const other of world.nodes.slice(0, 48)) {
    if (other !== node) later(dialMs(), () => dial(other.endpoint, () => connect(node, other)));
  }
  const dial = (other: number, meet: () => void): void => {
    if (world.wire.isDead(other) || node.connections.has(other)) return;
    if (world.wire.isHeldUp(host, other)) return later(MAX_DIAL_MS, () => dial(other, meet));
    meet();
    join();
  };
  later(SETTLE_MS, join);
}

/**
 * After a crash the store ignores chunks that it marked since the last sync. It does not matter which chunks are lost.
 */
function tear(node: SimNode, chunks: number): void {
  let left = chunks;
  for (const masks of node.have.values()) {
    for (let piece = masks.length - 1; piece >= 0 && left > 0; piece -= 1) {
      left -= bitCount(masks[piece] ?? 0);
      masks[piece] = 0;
    }
  }
}

/** As in the daemon: both sides send pings at this interval, and close the connection if no answer arrives in time. */
const PING_EVERY_MS = 60_000;
const PING_TIMEOUT_MS = 30_000;
/** Pause before a missing connection is dialled. It doubles after each failure. */
const FIRST_DIAL_PAUSE_MS = 1000;
const MAX_DIAL_PAUSE_MS = 60_000;
/** Times at which TCP repeats a connection request, until the daemon gives up. */
const SYN_MS = [0, 1000, 3000, 7000];

/**
 * Closes connections between endpoints that cannot reach each other for long, and opens them again later, as the daemon
 * does.
 */
export function keepConnections(world: World): void {
  const { wire, queue, random, nodes, storm } = world;
  const heldUp = new Set<string>();

  const isConnected = (a: number, b: number): boolean => nodes[a]?.connections.has(b) === true;
  const watch = (a: number, b: number): void => {
    const pair = `${a} ${b}`;
    if (heldUp.has(pair) || !isConnected(a, b) || !wire.isHeldUp(a, b)) return;
    heldUp.add(pair);
    const sinceMs = queue.nowMs;
    const stop = wire.onChange(() => {
      if (wire.isHeldUp(a, b)) return;
      heldUp.delete(pair);
      stop();
    });
    queue.at(sinceMs + PING_TIMEOUT_MS + PING_EVERY_MS * random.next(), () => {
      stop();
      if (!heldUp.delete(pair) || !isConnected(a, b)) return;
      if (wire.isHeldUp(a, b)) cut(a, b);
    });
  };
  const cut = (a: number, b: number): void => {
    wire.cut(a, b);
    lose(a, b);
    lose(b, a);
    dialAgain(a, b, FIRST_DIAL_PAUSE_MS);
  };
  /** A stalled endpoint notices the loss when the stall ends. */
  const lose = (endpoint: number, other: number): void => {
    if (wire.isStalled(endpoint)) {
      const stop = wire.onChange(() => {
        if (wire.isStalled(endpoint)) return;
        stop();
        if (!wire.isDead(endpoint)) lose(endpoint, other);
      });
      return;
    }
    nodes[endpoint]?.part(other);
    world.seeders.find((seeder) => seeder.endpoint === endpoint && seeder.isAlive)?.peerGone(other);
  };
  const dialAgain = (a: number, b: number, pauseMs: number): void => {
    queue.at(queue.nowMs + pauseMs, () => {
      const dial = (attempt: number): void => {
        if (wire.isDead(a) || wire.isDead(b) || nodes[a]?.isJoined !== true || isConnected(a, b)) return;
        if (!wire.isHeldUp(a, b)) return meet(a, b);
        const [nowMs, nextMs] = [SYN_MS[attempt] ?? 0, SYN_MS[attempt + 1]];
        if (nextMs === undefined) dialAgain(a, b, Math.min(MAX_DIAL_PAUSE_MS, 2 * pauseMs));
        else queue.at(queue.nowMs + nextMs - nowMs, () => dial(attempt + 1));
      };
      dial(0);
    });
  };
  const meet = (a: number, b: number): void => {
    queue.at(queue.nowMs + DIAL_HOPS * storm.control.hopMs, () => {
      const [one, other] = [nodes[a], nodes[b]];
      if (wire.isDead(a) || wire.isDead(b) || !one || isConnected(a, b)) return;
      if (wire.isHeldUp(a, b)) return dialAgain(a, b, FIRST_DIAL_PAUSE_MS);
      if (other) connect(one, other);
      else one.meet(b, 'seeder');
    });
  };

  wire.onChange(() => {
    for (const [a, { connections }] of nodes.entries()) for (const b of connections) if (b > a) watch(a, b);
  });
}
