/** Decides which snapshots without a copy are worth a read of the store, and why the others get none. Pure. */
import type { HostCapacity, Snapshot } from './replica-facts.ts';
import { decideReplicas } from './decide-replicas.ts';
import type { Unready } from './forecast.ts';
import { rankReplicas, tierOf, tiers } from './rank-replicas.ts';

export interface ReadPlan<T> {
  /** The candidates that would get a place, the most valuable first. */
  readonly placed: readonly T[];
  readonly unplaced: ReadonlyMap<T, Unready>;
}

/** Whether a copy needs a sender: no host has the snapshot, or is receiving it. */
export function lacksSource({ copies, offer }: Snapshot): boolean {
  return offer !== 'unpinned' && copies.every(({ state }) => state === 'failed');
}

/** The snapshot while a seeder can send it. A copy that has failed for lack of a sender then goes on. */
export function sentBySeeder<T extends Snapshot>(snapshot: T): T {
  const copies = snapshot.copies.map((copy) => (copy.state === 'failed' ? { ...copy, state: 'filling' } : copy));
  return { ...snapshot, copies, offer: 'unpinned' };
}

/**
 * Decides all copies as if a seeder had read the candidates. The result moves no copy, so a snapshot that waits for its
 * turn takes no room from others. `pinnedPart` is the part of a cache, 0 to 1, that copies may fill.
 */
export function decideReads<T extends Snapshot>(
  { candidates, others }: { readonly candidates: readonly T[]; readonly others: readonly Snapshot[] },
  hosts: readonly HostCapacity[],
  { wantedReplicas, pinnedPart }: { readonly wantedReplicas: number; readonly pinnedPart: number },
): ReadPlan<T> {
  if (candidates.length === 0) return { placed: [], unplaced: new Map() };
  const assumed = candidates.map((candidate) => ({ candidate, snapshot: sentBySeeder(candidate), count: 1 }));
  const all = [...others, ...assumed.map(({ snapshot }) => snapshot)];
  const changes = new Map(decideReplicas(all, hosts, wantedReplicas).map((change) => [change.snapshot, change]));
  const countOf = (snapshot: Snapshot): number => {
    const { add = [], remove = [] } = changes.get(snapshot) ?? {};
    return snapshot.copies.length + add.length - remove.length;
  };
  const ranked = rankReplicas(assumed, hosts).map(({ wish }) => wish);
  const { placed = [], left = [] } = Object.groupBy(ranked, ({ snapshot }) =>
    countOf(snapshot) > 0 ? 'placed' : 'left',
  );

  // New room goes to the spare copies of the last day first. So it must be enough for these too.
  const maxReplicas = Math.min(wantedReplicas, hosts.length);
  const missingOf = (snapshot: Snapshot): number => {
    const isFromLastDay = tierOf(snapshot, 0) === tiers.lastDay;
    return snapshot.bytes * Math.max(0, (isFromLastDay ? maxReplicas : 1) - countOf(snapshot));
  };
  const missingBytes = all.reduce((sum, one) => sum + (one.isRecent && one.group ? missingOf(one) : 0), 0);
  const leftBytes = left.reduce((sum, { snapshot }) => sum + snapshot.bytes, 0);
  const maxCapacityBytes = hosts.reduce((max, { capacityBytes }) => Math.max(max, capacityBytes), 0);
  const explain = ({ bytes }: Snapshot): Unready => ({
    reason: 'no-capacity',
    detail: bytes > maxCapacityBytes ? 'it is larger than the room of each host' : undefined,
    missingCacheBytes: Math.ceil((missingBytes * bytes) / Math.max(1, leftBytes) / pinnedPart),
  });
  return {
    placed: placed.map(({ candidate }) => candidate),
    unplaced: new Map(left.map(({ candidate }) => [candidate, explain(candidate)])),
  };
}
