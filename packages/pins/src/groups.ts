/** Decides which hosts are allowed to store a private image. An operator approves each host into one host group. */
import type { ShelvedOn } from './pin.ts';

export const DEFAULT_GROUP = 'default';
export const NOT_APPROVED = 'this host is awaiting approval. Run "quarry hosts approve" on a seeder';

/** The subset of the host list that this package needs. */
export interface HostGroups {
  /** Returns the host's group, or undefined if the host is not currently approved. */
  groupOf(host: string): string | undefined;
  /** Like `groupOf`, but also returns the last group of a host that has since been renamed, banned or removed. */
  lastGroupOf(host: string): string | undefined;
  /** The last known groups of all nodes. Removed nodes are included, because their snapshots may still exist. */
  allGroups(): ReadonlySet<string>;
}

/**
 * A host that holds a snapshot, with the `shelvedOn` value from its pin. A holder without that value is treated as the
 * host that shelved the instance.
 */
export interface Holder {
  readonly host: string;
  readonly shelvedOn?: ShelvedOn | undefined;
}

/** Whether the replica was created from the Glance store while the shelving host was unknown. */
export function isFromStore({ shelvedOn }: Holder): boolean {
  return shelvedOn?.host === '';
}

/**
 * Returns a snapshot's home: the host that shelved the instance, and the group in which the replicas now belong. If the
 * shelving host moves from the default group to another group, the snapshot moves with it. A snapshot in any other
 * group stays there, because the host may now serve different tenants.
 *
 * Returns undefined if there is no holder, if the shelving host is awaiting approval, or if the holders disagree.
 */
export function findHome(holders: readonly Holder[], hosts: Pick<HostGroups, 'lastGroupOf'>): ShelvedOn | undefined {
  const homes = holders.map(({ host, shelvedOn }): ShelvedOn => {
    if (!shelvedOn?.group) return { host, group: hosts.lastGroupOf(host) ?? '' };
    if (shelvedOn.group !== DEFAULT_GROUP) return shelvedOn;
    return { host: shelvedOn.host, group: hosts.lastGroupOf(shelvedOn.host) ?? DEFAULT_GROUP };
  });
  const [home] = homes;
  return home?.group && homes.every(({ group }) => group === home.group) ? home : undefined;
}

/**
 * Returns the `shelvedOn` value of a pin after a renewal. The first non-default group recorded in a pin is permanent,
 * regardless of what later happens to the shelving host.
 */
export function renewedHome(saved: ShelvedOn | undefined, wanted: ShelvedOn | undefined): ShelvedOn | undefined {
  const isFinal = (home: ShelvedOn | undefined): boolean => !!home?.group && home.group !== DEFAULT_GROUP;
  return !isFinal(saved) && isFinal(wanted) ? wanted : saved;
}

/** A prefetch target. `isNamed` is true if the operator listed the host explicitly, not just its zone or a count. */
export interface ChosenHost {
  readonly host: string;
  readonly isNamed: boolean;
}

/** What a seeder knows about where a private image belongs. */
export interface ImageOrigin {
  readonly holders: readonly Holder[];
  /** For a shelved snapshot, the result of `ServedProjects.groupsFor`. */
  readonly servedGroups?: ReadonlySet<string> | undefined;
}

/** Returns the reason why a private image must not be prefetched to the host, or undefined if that is allowed. */
export function findGroupViolation(
  { host, isNamed }: ChosenHost,
  { holders, servedGroups }: ImageOrigin,
  hosts: HostGroups,
): string | undefined {
  const group = hosts.groupOf(host);
  if (group === undefined) return NOT_APPROVED;
  if (isNamed) return undefined;
  if (servedGroups && holders.every(isFromStore)) {
    if (servedGroups.has(group)) return undefined;
    return `the host group of this snapshot is unknown, and the group "${group}" has not served its project. Specify the target hosts with --hosts, or set pins.singleGroup if the whole cloud is one group`;
  }
  if (holders.length === 0 && hosts.allGroups().size <= 1) return undefined;
  const home = findHome(holders, hosts);
  if (!home) return 'the host group of this private image is unknown. Specify the target hosts with --hosts';
  if (home.group === group) return undefined;
  return `this snapshot belongs to the group "${home.group}". To use a host in another group, specify it with --hosts`;
}
