import type { Storm } from '@quarry/scenario';
import { Link } from '../engine/flow-network.ts';

/**
 * A seeder's main thread handles every byte that the seeder reads from Glance. We measured 3.2 CPU seconds per GiB for
 * a qcow2 snapshot over TLS.
 */
const SEEDER_READ_BYTES_PER_SECOND = 2 ** 30 / 3.2;

/** The simulated network. Endpoints are numbered in this order: hosts, seeders, Glance. */
export interface Topology {
  /** Indexed by host. */
  readonly up: readonly Link[];
  readonly down: readonly Link[];
  /** An entry is undefined if that host's disk has unlimited throughput. */
  readonly disks: readonly (Link | undefined)[];
  /** The same disks, as links that carry the reads for verification. */
  readonly diskReads: readonly (Link | undefined)[];
  /** A host's CPUs, as a link that carries every byte that the host processes. Undefined if they are unlimited. */
  readonly cpus: readonly (Link | undefined)[];
  /** Each seeder's main thread, as a link that carries its reads from Glance. Empty if CPUs are unlimited. */
  readonly seederCpus: readonly Link[];
  /** The Glance store's link, which carries all reads from Glance, by hosts and by seeders. */
  readonly store: Link;
  /** The link toward the hosts that the seeders and Glance share. It is as fast as `store`. */
  readonly origin: Link;
  readonly zoneUp: readonly Link[];
  readonly zoneDown: readonly Link[];
  /** All links, with their names for violation messages. */
  readonly names: ReadonlyMap<Link, string>;
  /** Glance's endpoint number. */
  readonly glance: number;
  /** Returns the links on the path between two endpoints. */
  path(from: number, to: number): Link[];
}

export function createTopology(storm: Storm): Topology {
  const names = new Map<Link, string>();
  const link = (name: string, bytesPerSecond: number): Link => {
    const made = new Link(bytesPerSecond);
    names.set(made, name);
    return made;
  };
  const { hosts, zones } = storm;
  const up = hosts.map((host) => link(`the uplink of ${host.name}`, host.upBytesPerSecond));
  const down = hosts.map((host) => link(`the downlink of ${host.name}`, host.downBytesPerSecond));
  const disks = hosts.map(({ name, diskWriteBytesPerSecond: rate }) =>
    rate < Infinity ? link(`the disk of ${name}`, rate) : undefined,
  );
  const readRate = storm.hostCosts?.diskReadBytesPerSecond ?? Infinity;
  const diskReads = hosts.map(({ name }) => (readRate < Infinity ? link(`the reads of ${name}`, readRate) : undefined));
  const cpuRate = storm.hostCosts?.cpuBytesPerSecond ?? Infinity;
  const cpus = hosts.map(({ name }) => (cpuRate < Infinity ? link(`the CPUs of ${name}`, cpuRate) : undefined));
  const seederCpus = Array.from({ length: storm.hostCosts ? storm.origin.seeders : 0 }, (_, index) =>
    link(`the main thread of seeder ${index}`, SEEDER_READ_BYTES_PER_SECOND * (storm.rateScale ?? 1)),
  );
  const store = link("the Glance store's link", storm.origin.bytesPerSecond);
  const origin = link("the seeders' uplink", storm.origin.bytesPerSecond);
  const toOrigin = link("the seeders' downlink", storm.origin.bytesPerSecond);
  const zoneUp = zones.map((zone) => link(`the uplink of ${zone.name}`, zone.upBytesPerSecond));
  const zoneDown = zones.map((zone) => link(`the downlink of ${zone.name}`, zone.downBytesPerSecond));
  return {
    up,
    down,
    disks,
    diskReads,
    cpus,
    seederCpus,
    store,
    origin,
    zoneUp,
    zoneDown,
    names,
    glance: hosts.length + storm.origin.seeders,
    path(from, to) {
      if (from === to || (from >= hosts.length && to >= hosts.length)) return [];
      const links = [up[from] ?? origin, down[to] ?? toOrigin];
      const fromZone = hosts[from]?.zone ?? -1;
      const toZone = hosts[to]?.zone ?? -1;
      if (zones.length === 1 || fromZone === toZone) return links;
      return [...links, ...[zoneUp[fromZone], zoneDown[toZone]].filter((one) => one !== undefined)];
    },
  };
}
