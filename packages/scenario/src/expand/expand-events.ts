import { shuffled } from '@quarry/runtime';
import type { Random } from '@quarry/runtime';
import type { FaultTable, HostShare, Scenario, WaveTable } from '../format/scenario.ts';
import type { StormFault, StormUnshelve } from '../storm.ts';
import { byTime, countOf, impossible, msOf, randomIndex, scenarioRandom } from './scales.ts';
import type { Scales } from './scales.ts';

/** Returns the number of requests in one [[unshelves]] or [[shelves]] table. */
export function requestCountOf(scenario: Scenario, wave: WaveTable, hostCount: number): number {
  if (wave.count !== undefined) return wave.count;
  const { count = 1, state } = scenario.images.find(({ name }) => name === wave.images) ?? {};
  const isPerHost = count === 'perHost' || (count === 1 && state !== 'shelved');
  return isPerHost ? Math.min(wave.hosts ?? hostCount, hostCount) : count;
}

interface WaveCounts {
  readonly count: number;
  readonly hostCount: number;
  readonly livingCount: number;
}

/** Generates the requests of one [[unshelves]] or [[shelves]] table, in no particular order. */
export function expandWave(
  wave: WaveTable,
  members: readonly number[],
  { count, hostCount, livingCount }: WaveCounts,
  scales: Scales,
  random: Random,
): StormUnshelve[] {
  const requesterCount = Math.min(wave.hosts ?? hostCount, hostCount);
  const hosts = assignHosts(count, Math.min(requesterCount, livingCount), random);
  const times = arrivals(wave, count, scales, random);
  const zipf = zipfSums(members.length);
  return hosts.map((host, i) => ({
    host,
    image: members[chosen(wave, i, host, members.length, zipf, random)] ?? 0,
    atMs: times[i] ?? 0,
  }));
}

/** Assigns requests to hosts in rounds, reshuffling the hosts for each round so that the requests are spread evenly. */
function assignHosts(count: number, hostCount: number, random: Random): number[] {
  const all = Array.from({ length: hostCount }, (_, host) => host);
  const out: number[] = [];
  while (out.length < count) out.push(...shuffled(all, random).slice(0, count - out.length));
  return out;
}

function arrivals(wave: WaveTable, count: number, scales: Scales, random: Random): number[] {
  const atMs = msOf(wave.at, scales);
  const overMs = msOf(wave.over, scales);
  if (wave.arrival === 'uniform') return Array.from({ length: count }, () => atMs + random.next() * overMs);
  let lastMs = atMs;
  return Array.from({ length: count }, () => {
    lastMs -= (Math.log(1 - random.next()) * overMs) / count;
    return lastMs;
  });
}

function chosen(
  wave: WaveTable,
  i: number,
  host: number,
  imageCount: number,
  zipf: readonly number[],
  random: Random,
): number {
  if (wave.choose === 'first') return 0;
  if (wave.choose === 'own') return host % imageCount;
  if (wave.choose === 'each') return i % imageCount;
  if (wave.choose === 'uniform') return randomIndex(imageCount, random);
  const drawn = random.next() * (zipf.at(-1) ?? 0);
  return zipf.findIndex((sum) => drawn < sum);
}

function zipfSums(count: number): number[] {
  let sum = 0;
  return Array.from({ length: count }, (_, n) => (sum += 1 / (n + 1)));
}

/** Returns the number of hosts that are alive at the start. These are the hosts with the lowest indexes. */
export function livingCountOf(scenario: Scenario, hostCount: number): number {
  const { dead } = scenario.hosts;
  const count = hostCount - (dead === undefined ? 0 : countOf(dead, hostCount));
  if (count < 1) throw impossible(scenario, `hosts.dead leaves none of the ${hostCount} hosts alive`);
  return count;
}

/** Generates the scenario's faults, sorted by time. A restart always comes after the corresponding kill. */
export function expandFaults(scenario: Scenario, hostCount: number, scales: Scales, seed: number): StormFault[] {
  const alive = new Set(Array.from({ length: livingCountOf(scenario, hostCount) }, (_, host) => host));
  const faults = scenario.faults.flatMap((fault, i) => {
    const random = scenarioRandom(seed, `faults ${i}`);
    const draw = (share: HostShare): number[] => {
      const from = fault.kind === 'kill' ? [...alive] : Array.from({ length: hostCount }, (_, host) => host);
      const count = countOf(share, hostCount);
      if (count > from.length)
        throw impossible(scenario, `faults[${i}] requires ${count} hosts, but only ${from.length} are available`);
      const hosts = shuffled(from, random).slice(0, count);
      return hosts.toSorted((a, b) => a - b);
    };
    const expanded = expandFault(fault, draw, scales, random);
    for (const one of expanded) if (one.kind === 'kill') alive.delete(one.host);
    return expanded;
  });
  return faults.toSorted(byTime);
}

function expandFault(
  fault: FaultTable,
  draw: (share: HostShare) => number[],
  scales: Scales,
  random: Random,
): StormFault[] {
  const atMs = msOf(fault.at, scales);
  const untilMs = 'until' in fault ? msOf(fault.until, scales) : Infinity;
  switch (fault.kind) {
    case 'kill': {
      const { restartAfter, tornChunks } = fault;
      return draw(fault.hosts).flatMap((host): StormFault[] => {
        const diesMs = atMs + random.next() * msOf(fault.over, scales);
        const kill: StormFault = { kind: 'kill', host, atMs: diesMs };
        if (restartAfter === undefined) return [kill];
        return [kill, { kind: 'restart', host, atMs: diesMs + msOf(restartAfter, scales), tornChunks }];
      });
    }
    case 'stall':
      return draw(fault.hosts).map((host) => ({ kind: 'stall', host, atMs, untilMs }));
    case 'slowLink':
    case 'slowCpu': {
      const { kind, factor } = fault;
      return draw(fault.hosts).map((host) => ({ kind, host, atMs, untilMs, factor }));
    }
    case 'malicious':
      return draw(fault.hosts).map((host) => ({ kind: 'malicious', host, atMs, behavior: fault.behavior }));
    case 'partition':
      return [{ kind: 'partition', hosts: draw(fault.hosts), atMs, untilMs }];
    case 'seedersLeave':
      return [{ kind: 'seedersLeave', atMs, isOrderly: fault.isOrderly }];
    case 'originFails':
      return [{ kind: 'originFails', atMs, untilMs, how: fault.how }];
    default:
      return fault satisfies never;
  }
}
