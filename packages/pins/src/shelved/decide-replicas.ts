/**
 * Decides which host keeps which shelved snapshot. Pure. It goes through all wanted copies, the most valuable first.
 * Each stays where it is if it still fits there, and else looks for another host. Laws:
 * - The copies that stay or arrive fit into the room of their host.
 * - A copy begins only if a compute host can send it or a seeder has read it for that, and only in the snapshot's
 *   group, on a host that the lottery has selected for it.
 * - The last source of a snapshot that moves stays until the new copy is complete.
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

/** One snapshot during the decision. */
interface Plan<T extends Snapshot = Snapshot> {
  readonly snapshot: T;
  readonly count: number;
  readonly canReplicate: boolean;
  readonly copies: readonly Placed[];
  /** The copies that may stay, in the order of preference. */
  readonly candidates: readonly Placed[];
  readonly kept: Placed[];
  readonly added: Bin[];
}

/** Returns only the snapshots that change. `hosts` must have the host of each copy. */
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
  const plans = snapshots.map((snapshot) => beginPlan(snapshot, bins, wantedOf(snapshot)));
  const ranked = rankReplicas(plans, hosts);
  for (const [rank, { wish: plan, index, tier }] of ranked.entries())
    for (const copy of replicasAtRank(plan, index)) copy.resident = copy.bin.addResident(plan.snapshot, { rank, tier });

  for (const { wish: plan, index, tier } of ranked) {
    const { snapshot, candidates, kept, added } = plan;
    replicasAtRank(plan, index).forEach(markDecided);
    const staying = candidates.find((copy) => !kept.includes(copy) && copy.bin.hasSpace(snapshot));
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

function beginPlan<T extends Snapshot>(snapshot: T, bins: ReadonlyMap<PeerId, Bin>, wantedReplicas: number): Plan<T> {
  const { group, offer, mayAdd } = snapshot;
  const copies = snapshot.copies.map((copy): Placed => ({ ...copy, bin: bins.get(copy.host) as Bin }));
  // An operator who wants one copy wants no other host to read the snapshot.
  const canReplicate =
    mayAdd && group !== undefined && wantedReplicas > 1 && (copies.some(isSource) || offer === 'unpinned');
  const isReplaced = (copy: Placed): boolean => mustLeave(copy, snapshot) || (copy.state === 'failed' && canReplicate);
  const candidates = inOrderOfPreference(
    copies.filter((copy) => !isReplaced(copy)),
    snapshot,
  );
  // An old snapshot may move, but it does not take back the room that each morning frees.
  const mayGrow = canReplicate && (snapshot.isRecent || offer !== 'none');
  const count = Math.min(wantedReplicas, mayGrow ? bins.size : copies.length);
  return { snapshot, count, canReplicate, copies, candidates, kept: [], added: [] };
}

function inOrderOfPreference(copies: readonly Placed[], { firstHost }: Snapshot): Placed[] {
  const ordered: Placed[] = [];
  let left = copies.toSorted((a, b) => (a.host < b.host ? -1 : 1));
  const preferences = [
    (copy: Placed) => isSource(copy) && copy.host === firstHost,
    (copy: Placed) => isSource(copy) && !ordered.some(({ bin }) => bin.host.zone === copy.bin.host.zone),
    isSource,
    (copy: Placed) => copy.state === 'complete',
    () => true,
  ];
  while (left.length > 0) {
    const [next] = preferences.flatMap((isPreferred) => left.find(isPreferred) ?? []);
    ordered.push(next as Placed);
    left = left.filter((copy) => copy !== next);
  }
  return ordered;
}

/** The existing copies that have the rank of the wanted copy with this index. The last one also has those that are too many. */
function replicasAtRank({ candidates, count }: Plan, index: number): readonly Placed[] {
  return candidates.slice(index, index === count - 1 ? undefined : index + 1);
}

function markDecided({ bin, resident }: Placed): void {
  if (resident) bin.markDecided(resident);
}

function findSurplus({ snapshot, copies, kept, added }: Plan, wantedReplicas: number): readonly Placed[] {
  const others = copies.filter((copy) => copy.bin.host.isAvailable && !kept.includes(copy));
  if (wantedReplicas === 0 || kept.some(isSource)) return others;
  if (kept.length + added.length > 0) return others.filter((copy) => copy.state === 'failed');
  // The snapshot has no place. A drained host keeps it until another host has room.
  return others.filter((copy) => !mustLeave(copy, snapshot));
}

function isSource({ state, bin }: Placed): boolean {
  return state === 'complete' && bin.host.isAvailable;
}

/** Whether the host is being drained, or is in another group. */
function mustLeave({ bin: { host } }: Placed, { group }: Snapshot): boolean {
  return host.isVacating === true || (group !== undefined && host.group !== undefined && host.group !== group);
}
