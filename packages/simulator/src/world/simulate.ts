import { boundOf, shelvedBytesOf } from '@quarry/scenario';
import type { Bound, Storm } from '@quarry/scenario';
import { findBottleneck } from './find-bottleneck.ts';
import type { Outcome, Simulate, SimulationOptions, SimulationResult } from '../simulation.ts';
import type { Link } from '../engine/flow-network.ts';
import { scheduleFaults } from './faults.ts';
import { SimDownload } from './sim-download.ts';
import { createWorld } from './create-world.ts';
import type { World } from './world.ts';

export const simulate: Simulate = async (storm, options) => await runWorld(createWorld(storm, options.trace), options);

function summarize(
  world: World,
  bound: Bound,
  events: number,
  storeTimeline: Outcome['storeTimeline'],
): SimulationResult {
  const { storm, counts, wire, topology } = world;
  const { finished, wastedBytes, ...notes } = counts;
  const checked = world.invariants.finish();
  const done = world.unshelves.filter((one) => one.endedMs !== undefined && one.why === undefined && one.isHonest);
  const ends = done.map((one) => one.endedMs ?? 0);
  const durations = done.map((one) => (one.endedMs ?? 0) - one.atMs).sort((a, b) => a - b);
  const makespanMs = ends.reduce((latest, end) => Math.max(latest, end), 0);
  const at = (part: number): number =>
    durations[Math.min(durations.length - 1, Math.floor(part * durations.length))] ?? 0;
  const bytesOf = (link: Link): number => link.flowBytes + link.messageBytes;
  const originBytes = Math.round(bytesOf(topology.origin));
  const crossZoneBytes = storm.zones.length > 1 ? topology.zoneDown.reduce((sum, link) => sum + bytesOf(link), 0) : 0;
  const completionMs = done.reduce((latest, { runningMs = 0 }) => Math.max(latest, runningMs), makespanMs);
  return {
    outcome: {
      completionMs,
      storeBytes: Math.round(topology.store.flowBytes),
      storeTimeline,
      bottleneck: findBottleneck(storm, topology, completionMs),
    },
    receivedBytes: world.hosts.slice(0, storm.hosts.length).map(({ receivedBytes }) => receivedBytes),
    report: {
      scenario: storm.name,
      seed: storm.seed,
      hosts: storm.hosts.length,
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
    rereadChunks: checked.rereadChunks,
    shelved: shelvedBytesOf(storm),
    events,
    notes: { ...notes, messages: wire.messages, messageBytes: wire.messageBytes },
  };
}

/** Interval between checks of tracker connections and link counters. */
const CHECK_MS = 125;
/** Number of events to process before yielding to the Node.js event loop. */
const EVENTS_PER_TURN = 2000;

/** Runs the simulation until all unshelves have finished or failed, or until the scenario's time limit. */
export async function runWorld(world: World, options: SimulationOptions = {}): Promise<SimulationResult> {
  const { onProgress, signal } = options;
  const { queue, counts, storm, hosts, packs } = world;
  scheduleFaults(world);
  for (const [unshelve, { host, atMs }] of storm.unshelves.entries())
    queue.at(atMs, () => {
      if (hosts[host]?.isAlive) new SimDownload(hosts[host], unshelve).start();
    });
  for (const { host, image, atMs } of storm.shelves)
    queue.at(atMs, () =>
      hosts[host]?.after(0, () => {
        hosts[host]?.cache.add(packs.chunksOfImage(image), queue.nowMs);
        hosts[host]?.fetcher.cached([...packs.chunksOfImage(image).keys()]);
      }),
    );
  const lastEventMs = Math.max(0, ...storm.unshelves.map(({ atMs }) => atMs), ...restartTimes(storm));
  const storeTimeline: Outcome['storeTimeline'][number][] = [];
  let isOver = false;
  const check = (): void => {
    for (const host of hosts) if (host.isAlive) host.client.check();
    world.net.wake();
    world.invariants.measure();
    storeTimeline.push({ atMs: queue.nowMs, bytes: world.topology.store.flowBytes });
    const isIdle = world.copying.size === 0 && hosts.every((host) => !host.isAlive || host.downloads.size === 0);
    isOver = queue.nowMs > lastEventMs && isIdle;
    queue.at(queue.nowMs + CHECK_MS, check);
  };
  queue.at(CHECK_MS, check);

  let events = 0;
  while (!isOver && queue.runNext(storm.limitMs)) {
    events += 1;
    if (events % EVENTS_PER_TURN !== 0) continue;
    onProgress?.(queue.nowMs, counts.finished);
    await new Promise((resolve) => setImmediate(resolve));
    signal?.throwIfAborted();
  }
  return summarize(world, boundOf(storm), events, storeTimeline);
}

function restartTimes({ faults }: Storm): number[] {
  return faults.flatMap((fault) => (fault.kind === 'restart' ? [fault.atMs] : []));
}
