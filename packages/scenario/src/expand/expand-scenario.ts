import { limits } from '@quarry/content';
import { shuffled } from '@quarry/runtime';
import { boundOf } from '@quarry/content/bound';
import { estimateBusyMs } from '../bound/busy-time.ts';
import type { HostsTable, Scenario } from '../format/scenario.ts';
import type {
  Storm,
  StormControl,
  StormFault,
  StormHost,
  StormHostCosts,
  StormOrigin,
  StormUnshelve,
  StormZone,
} from '../storm.ts';
import { expandFaults, expandWave, livingCountOf, requestCountOf } from './expand-events.ts';
import { expandHoldings, expandImages, lengthOf } from './expand-images.ts';
import { placeReplicas } from './place-replicas.ts';
import { byTime, countOf, impossible, linkRateOf, linkScales, msOf, plainRateOf, scenarioRandom } from './scales.ts';
import type { Scales } from './scales.ts';

/** Latency of a message between daemons, and the time to verify one 1 MiB piece. */
const MESSAGES: StormControl = { hopMs: 1.1, verifyMs: 1.1, jitterMs: 0 };

export interface ExpandOptions {
  /** An integer, of which only 32 bits are used. The same seed always produces the same `Storm`. */
  readonly seed: number;
  /** Overrides the host count in the scenario file. */
  readonly hosts?: number | undefined;
  /** Overrides the host link rate in the scenario file, in bytes per second. All other links scale proportionally. */
  readonly link?: number | undefined;
  /** Positive scale factor for all image sizes. For example, 1/32 turns 1 GiB into 32 MiB. Defaults to 1. */
  readonly scale?: number | undefined;
  /**
   * Multiplies all sizes and all rates by this factor, from 0 to 1. The result has less data to simulate, but takes as
   * long as the original. Defaults to 1.
   */
  readonly shrink?: number | undefined;
}

/**
 * Expands a scenario into a fully specified `Storm`. All random choices are made here, and depend only on the seed.
 * @throws ScenarioError SCENARIO_IMPOSSIBLE if the scenario requires more hosts than exist, or data that has no source
 */
export function expandScenario(scenario: Scenario, options: ExpandOptions): Storm {
  const { seed } = options;
  const count = options.hosts ?? scenario.hosts.count;
  if (!Number.isInteger(count) || count < 1)
    throw impossible(scenario, `the host count must be at least 1, not ${count}`);
  if (options.link !== undefined && !(options.link > 0 && options.link < Infinity))
    throw impossible(scenario, `the host link rate must be positive and finite, not ${options.link}`);
  const { scale = 1, shrink = 1 } = options;
  if (!(scale > 0 && scale < Infinity))
    throw impossible(scenario, `the image scale must be a positive number, not ${scale}`);
  const links = linkScales(scenario, options.link, shrink);
  const of = expandImages(scenario, { hostCount: count, scale: scale * shrink, seed });
  const largest = Math.max(...of.images.map((image) => lengthOf(image.runs))) * limits.fixedChunkBytes;
  const scales: Scales = { ...links, downloadMs: (largest / links.link) * 1000 };

  const counts = { hostCount: count, livingCount: livingCountOf(scenario, count) };
  const waves = (name: 'unshelves' | 'shelves'): StormUnshelve[][] =>
    scenario[name].map((wave, i) => {
      const waveCounts = { ...counts, count: requestCountOf(scenario, wave, count) };
      return expandWave(wave, of.sets.get(wave.images) ?? [], waveCounts, scales, scenarioRandom(seed, `${name} ${i}`));
    });
  const unshelves = waves('unshelves');
  const shelved = placeReplicas(scenario, of, unshelves, { hostCount: count, seed });
  const deaths: StormFault[] = [];
  for (let host = counts.livingCount; host < count; host += 1) deaths.push({ kind: 'kill', host, atMs: 0 });
  const faultFree: Storm = {
    name: scenario.name,
    about: scenario.about ?? '',
    seed,
    content: scenario.content,
    hosts: expandHosts(scenario, count, scales, seed),
    hostCosts: expandHostCosts(scenario.hosts, scales),
    zones: expandZones(scenario, count, scales),
    origin: expandOrigin(scenario, scales),
    control: MESSAGES,
    packs: of.packs,
    images: shelved.images,
    unshelves: unshelves.flat().toSorted(byTime),
    shelves: waves('shelves').flat().toSorted(byTime),
    holdings: expandHoldings(scenario, shelved, count, seed),
    faults: deaths,
    sizeScale: shrink,
    rateScale: shrink,
    limitMs: Infinity,
  };
  const { boundMs } = boundOf(faultFree);
  if (boundMs === Infinity)
    throw impossible(
      scenario,
      'some unshelved image data has no source. Add a seeder or a readable origin, or cache the images',
    );
  const withBound = { ...scales, boundMs };
  const faults = [...deaths, ...expandFaults(scenario, count, withBound, seed)];
  return { ...faultFree, faults, limitMs: limitOf(scenario, faultFree, faults, withBound) };
}

const timeoutInBounds = 20;
const timeoutInEstimates = 4;
const leastTimeoutMs = 60_000;

function limitOf(scenario: Scenario, storm: Storm, faults: readonly StormFault[], scales: Required<Scales>): number {
  if (scenario.limit !== undefined) return msOf(scenario.limit, scales);
  const times = [...storm.unshelves, ...storm.shelves, ...faults].map(({ atMs }) => atMs);
  const ends = faults.flatMap((fault) => ('untilMs' in fault ? [fault.untilMs] : []));
  let lastMs = 0;
  for (const ms of [...times, ...ends]) if (ms !== Infinity) lastMs = Math.max(lastMs, ms);
  return (
    lastMs + Math.max(leastTimeoutMs, timeoutInBounds * scales.boundMs, timeoutInEstimates * estimateBusyMs(storm))
  );
}

/** Parses a fraction such as `1/32` or `0.25`. Returns undefined unless the text is a positive number. */
export function parseScale(text: string): number | undefined {
  const [, over, under = '1'] = /^(\d+(?:\.\d+)?)(?:\/(\d+(?:\.\d+)?))?$/.exec(text.trim()) ?? [];
  const scale = Number(over) / Number(under);
  return scale > 0 && scale < Infinity ? scale : undefined;
}

function expandHosts(scenario: Scenario, count: number, scales: Scales, seed: number): StormHost[] {
  const links = Array.from({ length: count }, () => scales.link);
  let drawn = shuffled([...links.keys()], scenarioRandom(seed, 'groups'));
  for (const [i, group] of scenario.groups.entries()) {
    const size = countOf(group.hosts, count);
    if (size > drawn.length)
      throw impossible(
        scenario,
        `groups[${i}] requires ${size} hosts, but only ${drawn.length} of ${count} are not in a group yet`,
      );
    for (const host of drawn.slice(0, size)) links[host] = linkRateOf(group.link, scales);
    drawn = drawn.slice(size);
  }
  const perZone = scenario.zones?.hostsPerZone ?? count;
  return links.map((link, host) => ({
    name: `h${host}`,
    zone: Math.floor(host / perZone),
    upBytesPerSecond: link,
    downBytesPerSecond: link,
    diskWriteBytesPerSecond: plainRateOf(scenario.hosts.diskWrite, scales),
  }));
}

function expandHostCosts(hosts: HostsTable, scales: Scales): StormHostCosts {
  return {
    cpuBytesPerSecond: (scales.shrink * hosts.cores * 1e9) / (hosts.cpuPerGB / 1000),
    diskReadBytesPerSecond: plainRateOf(hosts.diskRead, scales),
    cloneDisks: hosts.cloneDisks,
    novaMs: hosts.novaTime,
  };
}

function expandZones(scenario: Scenario, hostCount: number, scales: Scales): StormZone[] {
  const { zones } = scenario;
  if (!zones) return [{ name: 'z0', upBytesPerSecond: Infinity, downBytesPerSecond: Infinity }];
  const uplink = (zones.hostsPerZone * scales.link) / zones.oversubscription;
  return Array.from({ length: Math.ceil(hostCount / zones.hostsPerZone) }, (_, i) => ({
    name: `z${i}`,
    upBytesPerSecond: uplink,
    downBytesPerSecond: uplink,
  }));
}

function expandOrigin({ origin }: Scenario, scales: Scales): StormOrigin {
  return {
    bytesPerSecond: linkRateOf(origin.rate, scales),
    seeders: origin.seeders,
    isReadable: origin.isReadable,
    readDelayMs: msOf(origin.readDelay, scales),
    budgetBytesPerSecond: plainRateOf(origin.budget, scales),
    budgetReads: origin.budgetReads ?? Infinity,
    ...(origin.workers !== undefined && { workers: origin.workers }),
  };
}
