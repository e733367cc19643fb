import { boundOf } from '@quarry/scenario';
import type { Bound } from '@quarry/scenario';
import type { Simulate, SimulationOptions, SimulationResult } from '../simulation.ts';
import { keepConnections, scheduleFaults } from './faults.ts';
import { masksOfRuns } from './sim-packs.ts';
import { createWorld } from './world.ts';
import type { World } from './world.ts';

export const simulate: Simulate = async (storm, options) => {
  const world = createWorld(storm, options.trace);
  const events = await runStorm(world, options);
  return summarize(world, boundOf(storm), events);
};

/** Creates the result of a simulation. */
function summarize(world: World, bound: Bound, events: number): SimulationResult {
  const { storm, counts, net, topology } = world;
  const { finished, wastedBytes, ...notes } = counts;
  const checked = world.invariants.finish(world.queue.nowMs);
  const done = world.unshelves.filter((one) => one.endedMs !== undefined && one.why === undefined && one.isHonest);
  const ends = done.map((one) => one.endedMs ?? 0);
  const durations = done.map((one) => (one.endedMs ?? 0) - one.atMs).sort((a, b) => a - b);
  const makespanMs = ends.reduce((latest, end) => Math.max(latest, end), 0);
  const at = (part: number): number =>
    durations[Math.min(durations.length - 1, Math.floor(part * durations.length))] ?? 0;
  const originBytes = Math.round(net.linkBytes(topology.origin));
  const crossZoneBytes =
    storm.zones.length > 1 ? topology.zoneDown.reduce((sum, link) => sum + net.linkBytes(link), 0) : 0;
  return {
    report: {
      scenario: storm.name,
      seed: storm.seed,
      nodes: storm.hosts.length,
      finished,
      expectedToFinish: checked.expectedToFinish,
      makespanSeconds: makespanMs / 1000,
      boundSeconds: bound.boundMs / 1000,
      ratio: makespanMs / bound.boundMs,
      p50Seconds: at(0.5) / 1000,
      p99Seconds: at(0.99) / 1000,
      originBytes,
      uniqueBytes: bound.uniqueBytes,
      originAmplification: bound.uniqueBytes === 0 ? 0 : originBytes / bound.uniqueBytes,
      duplicateBytes: Math.round(wastedBytes),
      crossZoneBytes: Math.round(crossZoneBytes),
      badChunksAccepted: checked.badChunksAccepted,
      invariantsBroken: checked.brokenCount,
    },
    unshelves: world.unshelves,
    broken: checked.broken,
    regives: checked.regives,
    events,
    notes,
  };
}

/** Interval of checks for the progress of long requests. */
const SWEEP_MS = 100;
/** Number of events before returning to the event loop. */
const EVENTS_PER_TURN = 20_000;

/** Runs the storm to its end or its limit. Returns the number of events. */
export async function runStorm(world: World, options: SimulationOptions = {}): Promise<number> {
  const { onProgress, signal } = options;
  const { queue, counts, storm } = world;
  for (const [unshelve, { host, atMs }] of storm.unshelves.entries()) {
    queue.at(atMs, () => {
      if (world.nodes[host]?.isAlive) world.nodes[host].unshelver.begin(unshelve);
    });
  }
  for (const { host, image, atMs } of storm.shelves) {
    queue.at(atMs, () => shelve(world, host, image));
  }
  keepConnections(world);
  scheduleFaults(world);
  // The number of bytes is exact at each check. So periods between two checks are checked exactly.
  let lookedAt = { atMs: 0, bytes: 0 };
  const originBytes = (): void => {
    const look = { atMs: queue.nowMs, bytes: world.net.linkBytes(world.topology.origin) };
    world.invariants.originBytes(lookedAt.atMs, look.atMs, look.bytes - lookedAt.bytes);
    lookedAt = look;
  };
  const sweep = (): void => {
    for (const node of world.nodes) if (node.isAlive) node.receiver.sweep();
    originBytes();
    queue.at(queue.nowMs + SWEEP_MS, sweep);
  };
  queue.at(SWEEP_MS, sweep);

  let events = 0;
  const isOver = (): boolean =>
    storm.unshelves.every(({ host }, i) => world.unshelves[i]?.endedMs !== undefined || isLost(world, host));
  while (queue.runNext(storm.limitMs)) {
    events += 1;
    if (events % EVENTS_PER_TURN === 0) {
      onProgress?.(queue.nowMs, counts.finished);
      await new Promise((resolve) => setImmediate(resolve));
      signal?.throwIfAborted();
    }
    if (events % 256 === 0 && isOver()) break;
  }
  return events;
}

function isLost(world: World, host: number): boolean {
  return (
    world.nodes[host]?.isAlive !== true && !world.storm.faults.some((f) => f.kind === 'restart' && f.host === host)
  );
}

function shelve(world: World, host: number, image: number): void {
  const node = world.nodes[host];
  if (!node?.isAlive) return;
  for (const [pack, masks] of masksOfRuns(world.storm, world.storm.images[image]?.runs ?? [])) {
    for (const [piece, mask] of masks.entries())
      if (!node.holds(pack, piece, mask)) node.becomePresent(pack, piece, mask);
  }
}
