/**
 * Replica placement: decides which hosts store which shelved snapshots. This pure function processes all desired
 * replicas in descending order of priority. Each replica stays on its current host if it still fits, and is otherwise
 * assigned to another host.
 *
 * Invariants:
 * - The replicas that are kept or added fit within their host's capacity.
 * - A replica is added only if a compute host can send the snapshot, or a seeder has read it for replication.
 * - A replica is added only on one of the snapshot's randomly selected candidate hosts, within the snapshot's group.
 * - When a snapshot moves, its last source is kept until the new replica is complete.
 */
import type { PeerId } from '@quarry/content';
import { Bin, type Resident } from './bin.ts';
import { chooseHost, seedOf, selectHosts } from './choose-host.ts';
import type { Replica, HostCapacity, Snapshot } from './replica-facts.ts';
import { rankReplicas } from './rank-replicas.ts';

export interface ReplicaChange<T extends Snapshot> {
  readonly snapshot: T;
  readonly add: readonly PeerId[];
  readonly remove: readonly PeerId[];
}

interface Placed extends Replica {
  readonly bin: Bin;
  resident?: Resident;
}

/** The working state of one snapshot during placement. */
interface Plan<T extends Snapshot = Snapshot> {
  readonly snapshot: T;
  readonly count: number;
  readonly canReplicate: boolean;
  readonly replicas: readonly Placed[];
  /** The existing replicas that are eligible to stay, in order of preference. */
  readonly candidates: readonly Placed[];
  readonly kept: Placed[];
  readonly added: Bin[];
}

/** Returns only the snapshots whose replicas change. `hosts` must include the host of every existing replica. */
export function decideReplicas<T extends Snapshot>(
  snapshots: readonly T[],
  hosts: readonly HostCapacity[],
  wantedReplicas: number,
): ReplicaChange<T>[] {
  const bins = new Map(hosts.map((host) => [host.peer, new Bin(host, seedOf(host.peer))]));
  const groups = Map.groupBy(
    bins.values().filter(({ host }) => host.isAvailable && !host.isVacating),
    ({ host }) => host.group,
  );
  const wantedOf = ({ isMisplaced }: Snapshot): number => (isMisplaced ? 0 : wantedReplicas);
  const plans = snapshots.map((snapshot) => createPlan(snapshot, bins, wantedOf(snapshot)));
  const ranked = rankReplicas(plans, hosts);
  for (const [rank, { demand: plan, index, tier }] of ranked.entries())
    for (const replica of replicasAtRank(plan, index))
      replica.resident = replica.bin.addResident(plan.snapshot, { rank, tier });

  for (const { demand: plan, index, tier } of ranked) {
    const { snapshot, candidates, kept, added } = plan;
    replicasAtRank(plan, index).forEach(markDecided);
    const staying = candidates.find((replica) => !kept.includes(replica) && replica.bin.hasSpace(snapshot));
    if (staying) {
      markDecided(staying);
      staying.bin.take(snapshot);
      kept.push(staying);
    } else if (plan.canReplicate) {
      const taken = [...kept.map(({ bin }) => bin), ...added];
      const selected = selectHosts(snapshot, groups.get(snapshot.group) ?? [], wantedReplicas);
      const chosen = chooseHost({ snapshot, tier, taken }, selected);
      if (!chosen) continue;
      chosen.take(snapshot);
      added.push(chosen);
    }
  }

  return plans.flatMap((plan) => {
    const add = plan.added.map(({ host }) => host.peer);
    const remove = findSurplus(plan, wantedOf(plan.snapshot)).map(({ host }) => host);
    return add.length + remove.length > 0 ? { snapshot: plan.snapshot, add, remove } : [];
  });
}

function createPlan<T extends Snapshot>(snapshot: T, bins: ReadonlyMap<PeerId, Bin>, wantedReplicas: number): Plan<T> {
  const { group, offer, mayAdd } = snapshot;
  const replicas = snapshot.replicas.map((replica): Placed => ({ ...replica, bin: bins.get(replica.host) as Bin }));
  // An operator who configures a single replica does not want any other host to read the snapshot.
  const canReplicate =
    mayAdd && group !== undefined && wantedReplicas > 1 && (replicas.some(isSource) || offer === 'unpinned');
  const isReplaced = (replica: Placed): boolean =>
    mustLeave(replica, snapshot) || (replica.state === 'failed' && canReplicate);
  const candidates = inOrderOfPreference(
    replicas.filter((replica) => !isReplaced(replica)),
    snapshot,
  );
  // An old snapshot can move but gains no replicas. Otherwise, old snapshots would fill the space that each mass
  // unshelve frees.
  const mayGrow = canReplicate && (snapshot.isRecent || offer !== 'none');
  const count = Math.min(wantedReplicas, mayGrow ? bins.size : replicas.length);
  return { snapshot, count, canReplicate, replicas, candidates, kept: [], added: [] };
}

function inOrderOfPreference(replicas: readonly Placed[], { firstHost }: Snapshot): Placed[] {
  const ordered: Placed[] = [];
  let left = replicas.toSorted((a, b) => (a.host < b.host ? -1 : 1));
  const preferences = [
    (replica: Placed) => isSource(replica) && replica.host === firstHost,
    (replica: Placed) => isSource(replica) && !ordered.some(({ bin }) => bin.host.zone === replica.bin.host.zone),
    isSource,
    (replica: Placed) => replica.state === 'complete',
    () => true,
  ];
  while (left.length > 0) {
    const [next] = preferences.flatMap((isPreferred) => left.find(isPreferred) ?? []);
    ordered.push(next as Placed);
    left = left.filter((replica) => replica !== next);
  }
  return ordered;
}

/**
 * Returns the existing replica that takes the priority of the snapshot's replica number `index`. For the last index,
 * also returns any surplus replicas.
 */
function replicasAtRank({ candidates, count }: Plan, index: number): readonly Placed[] {
  return candidates.slice(index, index === count - 1 ? undefined : index + 1);
}

function markDecided({ bin, resident }: Placed): void {
  if (resident) bin.markDecided(resident);
}

function findSurplus({ snapshot, replicas, kept, added }: Plan, wantedReplicas: number): readonly Placed[] {
  const others = replicas.filter((replica) => replica.bin.host.isAvailable && !kept.includes(replica));
  if (wantedReplicas === 0 || kept.some(isSource)) return others;
  if (kept.length + added.length > 0) return others.filter((replica) => replica.state === 'failed');
  // No host has capacity for the snapshot. A draining host keeps its replica until another host has space.
  return others.filter((replica) => !mustLeave(replica, snapshot));
}

function isSource({ state, bin }: Placed): boolean {
  return state === 'complete' && bin.host.isAvailable;
}

/** Whether the replica must move, because its host is draining or belongs to a different group. */
function mustLeave({ bin: { host } }: Placed, { group }: Snapshot): boolean {
  return host.isVacating === true || (group !== undefined && host.group !== undefined && host.group !== group);
}
