import { addPackSets, minusPackSets } from '../chunk-set.ts';
import { bytesOf, commonPackSets, packSetsOf } from './pack-sets.ts';
import type { PackSets } from './pack-sets.ts';
import type { Workload, WorkloadFault, WorkloadPack } from './workload.ts';
import { demandOf, holdingsOf, originRateOf, ownBounds } from './demand.ts';
import type { Demand } from './demand.ts';

/**
 * A lower bound on the completion time of a workload. Times are in milliseconds from the start, or Infinity if no
 * source has the data.
 */
export interface Bound {
  /** The lower bound (called T* in reports), which is the maximum of `parts`. */
  readonly boundMs: number;
  readonly parts: BoundParts;
  /** Data that the origin must send at least once, because no host has it when an unshelve requests it. */
  readonly uniqueBytes: number;
  /** The fair-share duration of each unshelve, measured from its arrival. See `ownBounds`. */
  readonly ownMs: readonly number[];
}

export interface BoundParts {
  /** Time for the origin's link to carry the data that no host has at the start or shelves later. */
  readonly originMs: number;
  /** Time for the slowest host to receive the data it needs over its downlink. */
  readonly nodeMs: number;
  /**
   * Time to carry the data that all hosts need, using the combined bandwidth of the origin's link and all host uplinks.
   */
  readonly swarmMs: number;
  /** Time for the busiest source host to upload the data that other hosts need and only it has. */
  readonly holderMs: number;
  /** Time for the busiest zone's downlink to carry the data that the zone needs and none of its hosts has. */
  readonly zoneMs: number;
  /** Arrival time of the last unshelve. */
  readonly arrivalMs: number;
}

/**
 * Computes T*, a lower bound on the time until the last unshelve finishes (`awaitedUnshelves` defines which ones
 * count).
 *
 * Each part of the bound models one link, or a group of links, and the data that must cross it at least once. The model
 * is optimistic: it ignores latency, verification and faults, and treats shelved data as present from the start. Data
 * can cross a link as soon as the first unshelve that needs it arrives.
 *
 * Every part is therefore a true lower bound, except `holderMs`. That part assumes that data held by a peer is always
 * served by a peer, although the origin could relieve a busy host by sending the data again. Hosts with injected faults
 * are excluded from `holderMs`, because the origin may have to serve their data.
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
  const link = (bytesPerSecond: number): RequiredLink => createRequiredLink(bytesPerSecond, workload.packs);
  const originRate = originRateOf(workload);
  const allUplinks = workload.hosts.reduce((sum, host) => sum + host.upBytesPerSecond, originRate);
  const hosts = workload.hosts.map((host) => link(host.downBytesPerSecond));
  const zones = workload.zones.map((zone) => link(zone.downBytesPerSecond));
  const insideOf = workload.zones.map((_, zone) =>
    union([...workload.hosts.keys()].filter((h) => workload.hosts[h]?.zone === zone)),
  );
  const origin = link(originRate);
  const anywhere = union([...workload.hosts.keys()]);
  const swarm = createFluidQueue(allUplinks);
  const holders = soleHolders(workload, everCached).map(({ host, sole }) => ({
    sole,
    uplink: link(workload.hosts[host]?.upBytesPerSecond ?? Infinity),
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
  const latest = (links: readonly RequiredLink[]): number =>
    links.reduce((most, each) => Math.max(most, each.finishMs()), 0);
  return {
    originMs: origin.finishMs(),
    nodeMs: latest(hosts),
    swarmMs: swarm.finishMs(),
    holderMs: latest(holders.map(({ uplink }) => uplink)),
    zoneMs: latest(zones),
    arrivalMs,
  };
}

/** Models a link that each requested chunk must cross at least once. */
interface RequiredLink {
  /** Queues the chunks that have not been requested over this link before, and returns their size in bytes. */
  pass(atMs: number, chunks: PackSets): number;
  finishMs(): number;
}

function createRequiredLink(bytesPerSecond: number, packs: readonly WorkloadPack[]): RequiredLink {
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

/** Returns, for each host, the chunks that it has at the start or shelves at any time. */
function everCachedBy(workload: Workload): PackSets[] {
  const cached = holdingsOf(workload);
  for (const { host, image } of workload.shelves)
    addPackSets(cached[host] ?? new Map(), packSetsOf(workload.images[image]?.runs ?? [], workload.packs));
  return cached;
}

/** An ideal link that sends all requested data in order, back to back and at its full rate. */
interface FluidQueue {
  add(atMs: number, bytes: number): void;
  /**
   * Returns when the last byte is sent: the maximum over all t of t + (bytes requested at or after t) / rate. No
   * schedule can finish sooner. Returns 0 if nothing was requested.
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

/**
 * Returns the hosts that hold data no other host has, excluding hosts with injected faults. `cached` lists each host's
 * data.
 */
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
 * Returns, for each unshelve, whether it counts toward the bound. An unshelve is excluded if its host is malicious, or
 * is killed after the unshelve arrives, even if the host restarts. The test tool may or may not resume such unshelves,
 * and the bound must hold either way.
 */
export function awaitedUnshelves(workload: Workload): boolean[] {
  const maliciousHosts = new Set<number>();
  const lastDeathMs = new Map<number, number>();
  for (const fault of workload.faults) {
    if (fault.kind === 'malicious') maliciousHosts.add(fault.host);
    if (fault.kind === 'kill')
      lastDeathMs.set(fault.host, Math.max(fault.atMs, lastDeathMs.get(fault.host) ?? -Infinity));
  }
  return workload.unshelves.map(({ host, atMs }) => {
    const deathMs = lastDeathMs.get(host) ?? -Infinity;
    return !maliciousHosts.has(host) && deathMs < atMs;
  });
}

/** Display names for the parts of the bound. */
const partNames: Readonly<Record<keyof Bound['parts'], string>> = {
  originMs: "the store's link",
  nodeMs: "the slowest host's link",
  swarmMs: 'the combined uplinks',
  holderMs: 'the busiest source host',
  zoneMs: "the busiest zone's link",
  arrivalMs: 'the last arrival',
};

/** Returns the display name of the bottleneck, which is the part that determines the bound. */
export function bottleneckNameOf(bound: Bound): string {
  const names = Object.keys(partNames) as (keyof Bound['parts'])[];
  return partNames[names.find((name) => bound.parts[name] === bound.boundMs) ?? 'nodeMs'];
}
