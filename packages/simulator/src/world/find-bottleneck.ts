import type { Storm } from '@quarry/scenario';
import type { Link } from '../engine/flow-network.ts';
import type { Bottleneck, Resource } from '../simulation.ts';
import type { Topology } from './topology.ts';

/** Finds the bottleneck of a finished run from the bytes that each link has carried. */
export function findBottleneck(storm: Storm, topology: Topology, completionMs: number): Bottleneck {
  const { store, origin } = topology;
  const busyMsOf = (links: readonly (Link | undefined)[]): number =>
    links.reduce((most, link) => Math.max(most, link ? (1000 * link.flowBytes) / link.bytesPerSecond : 0), 0);
  // On a tie, the earlier entry wins.
  const busyMs: readonly (readonly [Resource, number])[] = [
    ['storeLink', busyMsOf([store])],
    ['storeLimit', (1000 * Math.max(store.flowBytes, origin.flowBytes)) / storm.origin.budgetBytesPerSecond],
    ['seederLink', origin.flowBytes > store.flowBytes + 1 ? busyMsOf([origin]) : 0],
    ['seederCpu', busyMsOf(topology.seederCpus)],
    ['hostLink', busyMsOf([...topology.up, ...topology.down])],
    ['hostCpu', busyMsOf(topology.cpus)],
    ['hostDisk', busyMsOf(topology.disks)],
    ['hostDiskRead', busyMsOf(topology.diskReads)],
    ['zoneLink', busyMsOf([...topology.zoneUp, ...topology.zoneDown])],
    ['nova', storm.hostCosts?.novaMs ?? 0],
    ['arrivals', storm.unshelves.reduce((last, { atMs }) => Math.max(last, atMs), 0)],
  ];
  const [resource, ms] = busyMs.reduce((most, each) => (each[1] > most[1] ? each : most));
  return { resource, fraction: completionMs > 0 ? Math.min(1, ms / completionMs) : 0 };
}
