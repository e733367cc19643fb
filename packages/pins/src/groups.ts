/** Decides which hosts may keep a private image. An operator approves each host into one group. Pure. */
import type { ShelvedOn } from './pin.ts';

export const DEFAULT_GROUP = 'default';
export const NOT_APPROVED = 'this host waits for approval. Run "quarry hosts approve" on a seeder';

/** The list of hosts, as far as pins need it. */
export interface HostGroups {
  /** Undefined unless the host is approved now. */
  groupOf(host: string): string | undefined;
  /** Like `groupOf`, but also for a host that was renamed, banned or removed since. */
  lastGroupOf(host: string): string | undefined;
  /** The last groups of all nodes. Those of removed nodes count, because their snapshots may still exist. */
  allGroups(): ReadonlySet<string>;
}

/** A host that has a snapshot, with what its pin says. Without `shelvedOn`, the host has shelved it itself. */
export interface Holder {
  readonly host: string;
  readonly shelvedOn?: ShelvedOn | undefined;
}

/**
 * The host that has shelved a snapshot, with the group in which its copies belong now. A snapshot follows that host out
 * of the default group, but never out of another one: the host may serve other tenants by now.
 * Undefined if there is no holder, if that host waits for approval, or if the holders disagree.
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

/** The first group other than the default one stays in a pin, whatever becomes of the host that has shelved. */
export function renewedHome(saved: ShelvedOn | undefined, wanted: ShelvedOn | undefined): ShelvedOn | undefined {
  const isFinal = (home: ShelvedOn | undefined): boolean => !!home?.group && home.group !== DEFAULT_GROUP;
  return !isFinal(saved) && isFinal(wanted) ? wanted : saved;
}

/** A host for a prefetch. `isNamed`: the operator has named it, and not only its zone or a number. */
export interface ChosenHost {
  readonly host: string;
  readonly isNamed: boolean;
}

/** Why a prefetch must not bring a private image to the host. Undefined: it may. */
export function findGroupObstacle(
  { host, isNamed }: ChosenHost,
  holders: readonly Holder[],
  hosts: HostGroups,
): string | undefined {
  const group = hosts.groupOf(host);
  if (group === undefined) return NOT_APPROVED;
  if (isNamed || (holders.length === 0 && hosts.allGroups().size <= 1)) return undefined;
  const home = findHome(holders, hosts);
  if (!home) return 'the group of this private image is unknown. Name its hosts with --hosts';
  if (home.group === group) return undefined;
  return `this snapshot belongs to the group "${home.group}". To use a host of another group, name it with --hosts`;
}
