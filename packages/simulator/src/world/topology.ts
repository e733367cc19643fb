import type { Storm } from '@quarry/scenario';
import { Link } from '../engine/flow-network.ts';

/** The simulated network. Endpoints are numbered in this order: hosts, seeders, Glance. */
export interface Topology {
  /** Indexed by host. */
  readonly up: readonly Link[];
  readonly down: readonly Link[];
  /** An entry is undefined if that host's disk has unlimited throughput. */
  readonly disks: readonly (Link | undefined)[];
  /** The outbound link that the seeders and Glance share. */
  readonly origin: Link;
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
  const origin = link("the Glance store's uplink", storm.origin.bytesPerSecond);
  const toOrigin = link("the Glance store's downlink", storm.origin.bytesPerSecond);
  const zoneUp = zones.map((zone) => link(`the uplink of ${zone.name}`, zone.upBytesPerSecond));
  const zoneDown = zones.map((zone) => link(`the downlink of ${zone.name}`, zone.downBytesPerSecond));
  return {
    up,
    down,
    disks,
    origin,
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
