/**
 * Decides which unreplicated snapshots are worth reading from the Glance store, and explains why the others are not.
 */
import type { HostCapacity, Snapshot } from './replica-facts.ts';
import { decideReplicas } from './decide-replicas.ts';
import type { Unready } from './forecast.ts';
import { rankReplicas, tierOf, tiers } from './rank-replicas.ts';

export interface ReadPlan<T> {
  /** The candidates that would be assigned a host, highest priority first. */
  readonly placed: readonly T[];
  readonly unplaced: ReadonlyMap<T, Unready>;
}

/** Whether the snapshot needs a source for replication, because no host holds it or is receiving it. */
export function needsSource({ replicas, offer }: Snapshot): boolean {
  return offer !== 'unpinned' && replicas.every(({ state }) => state === 'failed');
}

/**
 * Returns the snapshot as placement sees it while a seeder can send it. Replicas that failed for lack of a source count
 * as filling again.
 */
export function sentBySeeder<T extends Snapshot>(snapshot: T): T {
  const replicas = snapshot.replicas.map((replica) =>
    replica.state === 'failed' ? { ...replica, state: 'filling' } : replica,
  );
  return { ...snapshot, replicas, offer: 'unpinned' };
}

/**
 * Runs replica placement as if a seeder had already read the candidates. This is a dry run that moves no replicas, so a
 * snapshot that is queued for reading does not evict others. `pinnedFraction` is the fraction of a cache (0 to 1) that
 * replicas can fill.
 */
export function decideReads<T extends Snapshot>(
  { candidates, others }: { readonly candidates: readonly T[]; readonly others: readonly Snapshot[] },
  hosts: readonly HostCapacity[],
  { wantedReplicas, pinnedFraction }: { readonly wantedReplicas: number; readonly pinnedFraction: number },
): ReadPlan<T> {
  if (candidates.length === 0) return { placed: [], unplaced: new Map() };
  const assumed = candidates.map((candidate) => ({ candidate, snapshot: sentBySeeder(candidate), count: 1 }));
  const all = [...others, ...assumed.map(({ snapshot }) => snapshot)];
  const changes = new Map(decideReplicas(all, hosts, wantedReplicas).map((change) => [change.snapshot, change]));
  const countOf = (snapshot: Snapshot): number => {
    const { add = [], remove = [] } = changes.get(snapshot) ?? {};
    return snapshot.replicas.length + add.length - remove.length;
  };
  const ranked = rankReplicas(assumed, hosts).map(({ demand }) => demand);
  const { placed = [], left = [] } = Object.groupBy(ranked, ({ snapshot }) =>
    countOf(snapshot) > 0 ? 'placed' : 'left',
  );

  // Estimate how much capacity is missing. Added capacity would go first to the extra replicas of snapshots from the
  // last 24 hours, so count those too.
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
    detail: bytes > maxCapacityBytes ? 'the snapshot exceeds the capacity of every host' : undefined,
    missingCacheBytes: Math.ceil((missingBytes * bytes) / Math.max(1, leftBytes) / pinnedFraction),
  });
  return {
    placed: placed.map(({ candidate }) => candidate),
    unplaced: new Map(left.map(({ candidate }) => [candidate, explain(candidate)])),
  };
}
