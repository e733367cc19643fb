import type { StormFault } from '@quarry/scenario';
import { LEAVE_HOLDERS } from '../expected-to-finish.ts';
import { tracePlaces } from '../trace.ts';
import type { Host, World } from './world.ts';

/** During a graceful shutdown, a seeder polls the tracker at this interval, for at most MAX_LEAVE_MS. */
const LEAVE_POLL_MS = 250;
const MAX_LEAVE_MS = 120_000;

/** Schedules the start and end of every fault in the scenario. */
export function scheduleFaults(world: World): void {
  const { queue, net, invariants } = world;
  const change = <T>(run: () => T): T => {
    net.wake();
    invariants.measure();
    return run();
  };
  for (const fault of world.storm.faults) {
    queue.at(fault.atMs, () => {
      trace(world, fault);
      const end = change(() => begin(world, fault));
      if (end && 'untilMs' in fault && fault.untilMs < Infinity) queue.at(fault.untilMs, () => change(end));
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

/** Injects a fault. If the fault is temporary, returns a function that ends it. */
function begin(world: World, fault: StormFault): (() => void) | undefined {
  const { wire, glance, hosts } = world;
  if ('host' in fault) {
    const host = hosts[fault.host];
    return host && beginOnHost(host, fault);
  }
  switch (fault.kind) {
    case 'partition':
      return wire.partition(fault.hosts);
    case 'originFails':
      glance.fails = fault.how;
      return () => void (glance.fails = undefined);
    case 'seedersLeave':
      for (const seeder of hosts.filter((host) => host.isSeeder).slice(0, fault.count)) {
        if (fault.isSilent === true) wire.stall(seeder.endpoint);
        if (fault.isOrderly) leaveGracefully(seeder, world.queue.nowMs + MAX_LEAVE_MS);
        else kill(seeder);
      }
      return undefined;
  }
}

function beginOnHost(host: Host, fault: Extract<StormFault, { readonly host: number }>): (() => void) | undefined {
  const { wire } = host.world;
  switch (fault.kind) {
    case 'kill':
      kill(host);
      return undefined;
    case 'restart':
      if (host.isAlive) return undefined;
      host.cache.tear(fault.tornChunks);
      host.restart();
      return undefined;
    case 'stall': {
      const end = wire.stall(host.endpoint);
      return () => {
        end();
        host.resume();
      };
    }
    case 'slowLink':
      slowLinks(host, fault.factor);
      return () => slowLinks(host, 1);
    case 'slowCpu':
      wire.setSlowness(host.endpoint, 1 / fault.factor);
      return () => wire.setSlowness(host.endpoint, 1);
    case 'malicious':
      host.maliciousBehavior = fault.behavior;
      if (host.isAlive && host.claimsEverything) host.fetcher.onConnect();
      return undefined;
  }
}

function slowLinks({ world, endpoint }: Host, factor: number): void {
  const spec = world.storm.hosts[endpoint];
  const up = world.topology.up[endpoint];
  const down = world.topology.down[endpoint];
  if (!spec || !up || !down) return;
  up.bytesPerSecond = spec.upBytesPerSecond * factor;
  down.bytesPerSecond = spec.downBytesPerSecond * factor;
}

/** Kills a host's process. Its peers see connection resets, as they would from a real kernel. */
function kill(host: Host): void {
  if (!host.isAlive) return;
  const { wire, hosts } = host.world;
  const own = host.client.session;
  const tracker = host.runningTracker;
  host.die();
  if (own && own.tracker !== tracker)
    wire.send(host.endpoint, own.tracker.host.endpoint, 0, () => own.tracker.leave(own));
  for (const { client, endpoint } of hosts) {
    const { session } = client;
    if (!session || session.tracker !== tracker) continue;
    wire.send(host.endpoint, endpoint, 0, () => {
      if (client.session === session) client.lose();
    });
  }
}

/**
 * Shuts a seeder down gracefully: it stays up until enough other hosts have every segment that is still needed from it.
 */
function leaveGracefully(seeder: Host, untilMs: number): void {
  const { queue, trace: sink } = seeder.world;
  seeder.after(LEAVE_POLL_MS, () => {
    const tracker = seeder.client.session?.tracker;
    const isSafe = tracker?.isSettling === false && tracker.scheduler.atRisk(seeder.peer, LEAVE_HOLDERS).segments === 0;
    if (!isSafe && queue.nowMs < untilMs) return leaveGracefully(seeder, untilMs);
    sink?.mark(queue.nowMs, seeder.endpoint, 'decision', 'leaves');
    kill(seeder);
  });
}
