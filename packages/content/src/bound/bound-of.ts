import { addPackSets, minusPackSets } from '../chunk-set.ts';
import { bytesOf, commonPackSets, packSetsOf } from './pack-sets.ts';
import type { PackSets } from './pack-sets.ts';
import type { Workload, WorkloadFault, WorkloadPack } from './workload.ts';
import { demandOf, holdingsOf, originRateOf, ownBounds } from './demand.ts';
import type { Demand } from './demand.ts';

/** Times in milliseconds from the start. Infinity if no one has the data. */
export interface Bound {
  /** T*, the largest part. */
  readonly boundMs: number;
  readonly parts: BoundParts;
  /** Data that the origin must send at least once: unshelved, and on no host at the time of the request. */
  readonly uniqueBytes: number;
  /** For each unshelve, the time from its arrival. See `ownBounds`. */
  readonly ownMs: readonly number[];
}

export interface BoundParts {
  /** Data that no host has or shelves, over the link of the origin. */
  readonly originMs: number;
  /** The slowest host: the data that it needs, over its downlink. */
  readonly nodeMs: number;
  /** The data that all hosts need, over the link of the origin and all uplinks together. */
  readonly swarmMs: number;
  /** The busiest holder: the data that only it has and others need, over its uplink. */
  readonly holderMs: number;
  /** The busiest zone: the data that is needed inside and that no host inside has, over the zone's downlink. */
  readonly zoneMs: number;
  /** Time of the last arrival. */
  readonly arrivalMs: number;
}

/**
 * Computes the bound T*: the minimum time until the last unshelve ends (see `awaitedUnshelves`).
 *
 * Each part considers one link, or several together, and the data that must cross it at least once. There is no
 * latency, no verification and no fault, and data can cross a link as soon as it is requested. A byte is requested when
 * the first unshelve that needs it arrives. Shelved data counts as present all the time, which can only make a part
 * smaller. So each part is a lower bound. The only exception is `holderMs`, which assumes that peers deliver what a
 * peer has. The origin could help a busy holder, by sending data again. Holders with faults are excluded, because the
 * origin may have to help them.
 */
export function boundOf(workload: Workload): Bound {
  const demands = demandOf(workload);
  const parts = partsOf(workload, demands);
  let uniqueBytes = 0;
  for (const { unique } of demands) uniqueBytes += bytesOf(unique);
  return {
    boundMs: Math.max(...Object.values(parts)),
    parts,
    uniqueBytes,
    ownMs: ownBounds(workload, demands),
  };
}

function partsOf(workload: Workload, demands: readonly Demand[]): BoundParts {
  const everCached = everCachedBy(workload);
  const union = (hosts: readonly number[]): PackSets => {
    const sets: PackSets = new Map();
    for (const host of hosts) addPackSets(sets, everCached[host] ?? new Map());
    return sets;
  };
  const gate = (bytesPerSecond: number): Gate => createGate(bytesPerSecond, workload.packs);
  const originRate = originRateOf(workload);
  const allUplinks = workload.hosts.reduce((sum, host) => sum + host.upBytesPerSecond, originRate);
  const hosts = workload.hosts.map((host) => gate(host.downBytesPerSecond));
  const zones = workload.zones.map((zone) => gate(zone.downBytesPerSecond));
  const insideOf = workload.zones.map((_, zone) =>
    union([...workload.hosts.keys()].filter((h) => workload.hosts[h]?.zone === zone)),
  );
  const origin = gate(originRate);
  const anywhere = union([...workload.hosts.keys()]);
  const swarm = createFluidQueue(allUplinks);
  const holders = soleHolders(workload, everCached).map(({ host, sole }) => ({
    sole,
    uplink: gate(workload.hosts[host]?.upBytesPerSecond ?? Infinity),
  }));

  const isAwaited = awaitedUnshelves(workload);
  let arrivalMs = 0;
  for (const { unshelve, host, atMs, missing } of demands) {
    if (!isAwaited[unshelve]) continue;
    arrivalMs = Math.max(arrivalMs, atMs);
    const needed = minusPackSets(missing, everCached[host] ?? new Map());
    const fresh = hosts[host]?.pass(atMs, needed) ?? 0;
    swarm.add(atMs, fresh);
    if (fresh === 0) continue;
    origin.pass(atMs, minusPackSets(needed, anywhere));
    const zone = workload.hosts[host]?.zone ?? 0;
    zones[zone]?.pass(atMs, minusPackSets(needed, insideOf[zone] ?? new Map()));
    for (const { sole, uplink } of holders) uplink.pass(atMs, commonPackSets(sole, needed));
  }
  const latest = (gates: readonly Gate[]): number => gates.reduce((most, each) => Math.max(most, each.finishMs()), 0);
  return {
    originMs: origin.finishMs(),
    nodeMs: latest(hosts),
    swarmMs: swarm.finishMs(),
    holderMs: latest(holders.map(({ uplink }) => uplink)),
    zoneMs: latest(zones),
    arrivalMs,
  };
}

/** A link that each chunk must cross at least once. */
interface Gate {
  /** Returns the size of the chunks that were not requested before. */
  pass(atMs: number, chunks: PackSets): number;
  finishMs(): number;
}

function createGate(bytesPerSecond: number, packs: readonly WorkloadPack[]): Gate {
  const queue = createFluidQueue(bytesPerSecond);
  const requested: PackSets = new Map();
  return {
    pass(atMs, chunks) {
      const fresh = minusPackSets(chunks, requested);
      const bytes = bytesOf(fresh, packs);
      queue.add(atMs, bytes);
      if (bytes > 0) addPackSets(requested, fresh);
      return bytes;
    },
    finishMs: () => queue.finishMs(),
  };
}

/** For each host, what it has at the start or shelves at any time. */
function everCachedBy(workload: Workload): PackSets[] {
  const cached = holdingsOf(workload);
  for (const { host, image } of workload.shelves)
    addPackSets(cached[host] ?? new Map(), packSetsOf(workload.images[image]?.runs ?? [], workload.packs));
  return cached;
}

/** A link that sends all requested data in order, without gaps and at its full rate. */
interface FluidQueue {
  add(atMs: number, bytes: number): void;
  /**
   * Time of the last byte: the maximum of t + (bytes requested at t or later) ÷ rate. No schedule is faster. 0 if
   * nothing was requested.
   */
  finishMs(): number;
}

function createFluidQueue(bytesPerSecond: number): FluidQueue {
  let finish = 0;
  return {
    add(atMs, bytes) {
      if (bytes > 0) finish = Math.max(finish, atMs) + (bytes / bytesPerSecond) * 1000;
    },
    finishMs: () => finish,
  };
}

interface SoleHolder {
  readonly host: number;
  /** The data that only this host has. */
  readonly sole: PackSets;
}

/** The hosts with data that no other host has. Excludes hosts with faults. `cached`: the data of each host. */
function soleHolders(workload: Workload, cached: readonly PackSets[]): SoleHolder[] {
  const once: PackSets = new Map();
  const twice: PackSets = new Map();
  for (const sets of cached) {
    addPackSets(twice, commonPackSets(sets, once));
    addPackSets(once, sets);
  }
  const touched = new Set(workload.faults.flatMap(hostsOf));
  return cached.flatMap((sets, host) => {
    if (touched.has(host)) return [];
    const sole = minusPackSets(sets, twice);
    return sole.size === 0 ? [] : [{ host, sole }];
  });
}

function hostsOf(fault: WorkloadFault): readonly number[] {
  if (fault.kind === 'partition') return fault.hosts;
  return 'host' in fault ? [fault.host] : [];
}

/**
 * For each unshelve, whether the bound includes it. Excludes hosts that lie, or that die after the arrival, even if
 * they restart. The program that runs the storm may or may not continue these unshelves, and the bound must hold in
 * both cases.
 */
export function awaitedUnshelves(workload: Workload): boolean[] {
  const liars = new Set<number>();
  const lastDeathMs = new Map<number, number>();
  for (const fault of workload.faults) {
    if (fault.kind === 'lie') liars.add(fault.host);
    if (fault.kind === 'kill')
      lastDeathMs.set(fault.host, Math.max(fault.atMs, lastDeathMs.get(fault.host) ?? -Infinity));
  }
  return workload.unshelves.map(({ host, atMs }) => {
    const deathMs = lastDeathMs.get(host) ?? -Infinity;
    return !liars.has(host) && deathMs < atMs;
  });
}

/** The name of each part of the bound in the output. */
const partNames: Readonly<Record<keyof Bound['parts'], string>> = {
  originMs: 'the store’s link',
  nodeMs: 'the slowest host’s link',
  swarmMs: 'all uplinks together',
  holderMs: 'the hottest holder',
  zoneMs: 'the busiest zone’s link',
  arrivalMs: 'the last arrival',
};

/** Returns the name of the part that determines the bound. */
export function bindingPart(bound: Bound): string {
  const names = Object.keys(partNames) as (keyof Bound['parts'])[];
  return partNames[names.find((name) => bound.parts[name] === bound.boundMs) ?? 'nodeMs'];
}
