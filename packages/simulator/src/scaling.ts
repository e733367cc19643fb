/**
 * Scales a scenario down to a model that is quick to simulate, and scales the results back up.
 *
 * The simulator's run time grows with the number of chunks and with the simulated duration. Dividing all sizes and
 * rates by one factor removes chunks without changing any duration. Multiplying all rates by another factor then
 * shortens the run. The daemon's own delays, such as round trips and timeouts, are not shortened, so the second factor
 * overstates them.
 */
import { boundOf, estimateBusyMs, expandScenario, requestCountOf } from '@quarry/scenario';
import type { ExpandOptions, Scenario, Storm, StormFault } from '@quarry/scenario';
import type { Outcome, SimulationResult } from './simulation.ts';

/** Converts the model's units to those of the real cloud. Both factors are at least 1. */
export interface Scale {
  /** Real bytes per simulated byte. */
  readonly bytes: number;
  /** Real milliseconds per simulated millisecond. */
  readonly time: number;
}

export const UNSCALED: Scale = { bytes: 1, time: 1 };

/** The number of chunks that a model may transfer. */
const MAX_TRANSFERRED_CHUNKS = 150_000;
/** The combined size of all unshelved images, which the simulator tracks chunk by chunk even if they are cached. */
const MAX_TRACKED_CHUNKS = 50_000_000;
/** The average download keeps at least this many chunks, which limits the rounding error to about 2%. */
const MIN_CHUNKS_PER_UNSHELVE = 24;
/** The simulated duration multiplied by the number of hosts. */
const MAX_HOST_MS = 6_000_000;
/** A model lasts at least this long, so that delays of a few hundred milliseconds stay negligible. */
const MIN_DURATION_MS = 30_000;

/**
 * Expands a scenario into a model that takes seconds to simulate. A small scenario is not scaled.
 * @throws ScenarioError SCENARIO_IMPOSSIBLE
 */
export function expandToModel(scenario: Scenario, options: ExpandOptions): { storm: Storm; scale: Scale } {
  const bytes = chooseByteScale(scenario, options);
  const shrunk = expandScenario(scenario, { ...options, shrink: 1 / bytes });
  // Gaps between requests take little time to simulate, so ignore the arrival times.
  const together = shrunk.unshelves.map((unshelve) => ({ ...unshelve, atMs: 0 }));
  const busyMs = Math.max(estimateBusyMs(shrunk), boundOf({ ...shrunk, unshelves: together }).boundMs);
  const time = Math.max(1, busyMs / Math.max(MIN_DURATION_MS, MAX_HOST_MS / shrunk.hosts.length));
  return { storm: speedUp(shrunk, time), scale: { bytes, time } };
}

/** Estimates the work from the scenario's tables, because expanding a large scenario at its real size is slow. */
function chooseByteScale(scenario: Scenario, { hosts = scenario.hosts.count, scale = 1 }: ExpandOptions): number {
  const setOf = (name: string | undefined) => scenario.images.find((set) => set.name === name);
  let requests = 0;
  let deltaChunks = 0;
  let baseChunks = 0;
  let trackedChunks = 0;
  for (const wave of scenario.unshelves) {
    const { size = 0, maxSize = size, common = 0, state } = setOf(wave.images) ?? {};
    const count = requestCountOf(scenario, wave, hosts);
    const chunks = scale * Math.sqrt(size * maxSize);
    requests += count;
    trackedChunks += count * chunks;
    deltaChunks += count * chunks * (1 - common);
    // Hosts that hold a replica already have its base image. Any other host downloads it once.
    const preloaded = state === 'shelved' ? count * scenario.hosts.replicas : 0;
    baseChunks += Math.min(count, Math.max(0, hosts - preloaded / 2)) * chunks * common;
  }
  const transferredChunks = deltaChunks + baseChunks;
  const forSpeed = Math.min(
    transferredChunks / MAX_TRANSFERRED_CHUNKS,
    transferredChunks / requests / MIN_CHUNKS_PER_UNSHELVE,
  );
  return Math.ceil(Math.max(1, forSpeed, trackedChunks / MAX_TRACKED_CHUNKS));
}

/** Returns a storm in which everything that the scenario specifies happens `factor` times as fast. */
export function speedUp(storm: Storm, factor: number): Storm {
  const { origin, hostCosts } = storm;
  const faster = <T extends { readonly upBytesPerSecond: number; readonly downBytesPerSecond: number }>(
    links: T,
  ): T => ({
    ...links,
    upBytesPerSecond: links.upBytesPerSecond * factor,
    downBytesPerSecond: links.downBytesPerSecond * factor,
  });
  const earlier = <T extends { readonly atMs: number }>(event: T): T => ({ ...event, atMs: event.atMs / factor });
  const shorter = (fault: StormFault): StormFault =>
    'untilMs' in fault ? { ...fault, untilMs: fault.untilMs / factor } : fault;
  return {
    ...storm,
    hosts: storm.hosts.map((host) => ({
      ...faster(host),
      diskWriteBytesPerSecond: host.diskWriteBytesPerSecond * factor,
    })),
    ...(hostCosts && {
      hostCosts: {
        ...hostCosts,
        cpuBytesPerSecond: hostCosts.cpuBytesPerSecond * factor,
        diskReadBytesPerSecond: hostCosts.diskReadBytesPerSecond && hostCosts.diskReadBytesPerSecond * factor,
        novaMs: hostCosts.novaMs / factor,
      },
    }),
    zones: storm.zones.map(faster),
    origin: {
      ...origin,
      bytesPerSecond: origin.bytesPerSecond * factor,
      budgetBytesPerSecond: origin.budgetBytesPerSecond * factor,
      readDelayMs: origin.readDelayMs / factor,
    },
    unshelves: storm.unshelves.map(earlier),
    shelves: storm.shelves.map(earlier),
    faults: storm.faults.map((fault) => shorter(earlier(fault))),
    rateScale: (storm.rateScale ?? 1) * factor,
    limitMs: storm.limitMs / factor,
  };
}

export function outcomeAtRealSize(outcome: Outcome, { bytes, time }: Scale): Outcome {
  return {
    ...outcome,
    completionMs: outcome.completionMs * time,
    storeBytes: Math.round(outcome.storeBytes * bytes),
    storeTimeline: outcome.storeTimeline.map((point) => ({ atMs: point.atMs * time, bytes: point.bytes * bytes })),
  };
}

/** Converts all times and sizes. Counts, such as the numbers of streams and chunks, remain those of the model. */
export function resultAtRealSize(result: SimulationResult, scale: Scale): SimulationResult {
  const { report, shelved } = result;
  const { bytes, time } = scale;
  const laterMs = (ms: number | undefined): number | undefined => ms && ms * time;
  return {
    ...result,
    outcome: outcomeAtRealSize(result.outcome, scale),
    receivedBytes: result.receivedBytes.map((bySource) => multiply(bySource, bytes, ['peer', 'seeder', 'origin'])),
    report: multiply(multiply(report, time, ['makespanSeconds', 'boundSeconds', 'p50Seconds', 'p99Seconds']), bytes, [
      'originBytes',
      'uniqueBytes',
      'duplicateBytes',
      'crossZoneBytes',
    ]),
    unshelves: result.unshelves.map((unshelve) => ({
      ...unshelve,
      atMs: unshelve.atMs * time,
      endedMs: laterMs(unshelve.endedMs),
      runningMs: laterMs(unshelve.runningMs),
    })),
    broken: result.broken.map((violation) => multiply(violation, time, ['atMs'])),
    shelved: shelved && multiply(shelved, bytes, ['baseImageBytes', 'changedBytes', 'lostBytes', 'allowedBytes']),
  };
}

function multiply<Key extends string, T extends Record<Key, number>>(
  values: T,
  factor: number,
  keys: readonly Key[],
): T {
  return { ...values, ...Object.fromEntries(keys.map((key) => [key, values[key] * factor])) };
}
