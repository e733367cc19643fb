/**
 * Explains why shelved snapshots are not ready. Shared by `quarry status`, `quarry doctor`, the console and the
 * metrics.
 */
import type { Readiness, SnapshotForecast, UnreadyReason } from '@quarry/pins';
import { counted, formatBytes } from '@quarry/runtime';
import type { Finding, NamedHost, ReadinessCounts, ShelvedSummary, UnreadySummary } from '@quarry/summaries';
import { listHosts } from './list-hosts.ts';

export interface ClusterReadiness extends Readiness {
  /** The compute hosts on which an unshelve would be slow even if its snapshot is ready. Default: none. */
  readonly slowHosts?: readonly NamedHost[];
}

export const SHELVED_CHECK = 'shelved';

interface ReasonText {
  readonly isWarning: boolean;
  readonly message: string;
  readonly fix: string;
}

/**
 * Returns the message and the fix for each reason. `replicating` and `hosts-offline` are not warnings, because they
 * occur normally after every mass shelve and every reboot.
 */
function describeReasons(missingCacheBytes: number): Readonly<Record<UnreadyReason, ReasonText>> {
  const cache = missingCacheBytes > 0 ? `${formatBytes(missingCacheBytes)} of cache` : 'cache';
  return {
    replicating: {
      isWarning: false,
      message: 'Replication is in progress or queued.',
      fix: 'Wait for it to finish. "quarry pin" shows the progress. Reads from the Glance store are limited by watch.hours and watch.bytesPerSecond.',
    },
    'no-capacity': {
      isWarning: true,
      message: 'No eligible host has enough capacity for a replica.',
      fix: `Add ${cache}: increase cache.maxBytes on the compute hosts, and check their free disk space and pins.maxBytes. Alternatively, lower pins.recentMs on the seeders.`,
    },
    'no-host': {
      isWarning: true,
      message: 'No approved host can accept a replica.',
      fix: 'Check the hosts and their groups with "quarry hosts", then run "quarry hosts approve HOST".',
    },
    'no-group': {
      isWarning: true,
      message: 'The instance was shelved without Quarry, so it is unknown which hosts are allowed to store a replica.',
      fix: 'If the whole cloud is one host group, set pins.singleGroup = true on the seeders. Otherwise, choose a host with "quarry prefetch IMAGE --hosts HOST --for 30d".',
    },
    'replication-off': {
      isWarning: false,
      message: 'pins.shelvedReplicas does not allow a replica on another host.',
      fix: 'To enable replication, set pins.shelvedReplicas = 2 on the seeders.',
    },
    'hosts-offline': {
      isWarning: false,
      message: 'The hosts that hold a replica are offline, or the seeder has just started.',
      fix: 'Wait for the hosts to reconnect, or start Quarry on them. "quarry hosts" lists them, and shows any that await approval.',
    },
    'already-read': {
      isWarning: true,
      message: 'All replicas were lost, and a seeder reads a snapshot in the background only once.',
      fix: 'To read the snapshot again, run "quarry prefetch IMAGE --hosts HOST --for 30d".',
    },
    'seeder-refused': {
      isWarning: true,
      message: 'The seeder refused to read the snapshot.',
      fix: 'Fix the cause, then run "quarry watch now". Check cache.maxBytes and watch.policyFile on the seeder.',
    },
    'replication-failed': {
      isWarning: true,
      message: 'A host cannot finish downloading its replica.',
      fix: 'Find the host with "quarry pin", then run "quarry doctor" on it.',
    },
    purged: {
      isWarning: false,
      message: 'An operator has purged the snapshot from the cluster.',
      fix: 'No action is needed. An unshelve reads it from the Glance store. To complete an erasure, delete it from Glance.',
    },
    old: {
      isWarning: false,
      message: 'No new replicas are created for snapshots older than pins.recentMs.',
      fix: 'If you expect the instance to be unshelved, run "quarry prefetch IMAGE --hosts HOST".',
    },
  };
}

/**
 * Returns the reason why a snapshot is not ready, or undefined if it is ready. An unready snapshot that is no longer
 * recent is reported as `old`, unless it was purged.
 */
export function reasonOf({ unready, isRecent }: SnapshotForecast): UnreadyReason | undefined {
  if (!unready) return undefined;
  return isRecent || unready.reason === 'purged' ? unready.reason : 'old';
}

/** Counts the snapshots by where an unshelve would read them from. */
export function countReadiness(
  forecasts: readonly SnapshotForecast[],
  slowHosts: readonly NamedHost[] = [],
): ReadinessCounts {
  const unready = forecasts.filter((forecast) => forecast.unready);
  return {
    snapshots: forecasts.length,
    readySnapshots: forecasts.length - unready.length,
    seederSnapshots: unready.filter(({ storeBytes }) => storeBytes === 0).length,
    storeBytes: unready.reduce((sum, { storeBytes }) => sum + storeBytes, 0),
    slowHosts: slowHosts.length > 0 ? listHosts(slowHosts) : undefined,
  };
}

/** Aggregates the per-snapshot forecasts, of which a cloud can have thousands, into totals. */
export function summarizeReadiness(readiness: ClusterReadiness): ShelvedSummary {
  const { caveat, forecasts, backgroundReads } = readiness;
  const recent = forecasts.filter(({ isRecent }) => isRecent);
  return {
    ...countReadiness(forecasts, readiness.slowHosts),
    caveat,
    recentSnapshots: recent.length,
    readyRecentSnapshots: recent.filter(({ unready }) => !unready).length,
    missingCacheBytes: missingCacheBytesOf(forecasts),
    reasons: summarizeReasons(forecasts),
    backgroundReads,
  };
}

/** Groups unready snapshots by reason. Warnings are sorted first, and then reasons with more snapshots. */
export function summarizeReasons(forecasts: readonly SnapshotForecast[]): UnreadySummary[] {
  const texts = describeReasons(missingCacheBytesOf(forecasts));
  const reasons = [...Map.groupBy(forecasts, reasonOf)].flatMap(([reason, group]) => {
    if (reason === undefined) return [];
    const { isWarning, message, fix } = texts[reason];
    const storeBytes = group.reduce((sum, forecast) => sum + forecast.storeBytes, 0);
    const example = isWarning ? exampleOf(group) : '';
    return { reason, snapshots: group.length, storeBytes, isWarning, message: `${message}${example}`, fix };
  });
  return reasons.sort((a, b) => Number(b.isWarning) - Number(a.isWarning) || b.snapshots - a.snapshots);
}

function missingCacheBytesOf(forecasts: readonly SnapshotForecast[]): number {
  return forecasts
    .filter((forecast) => reasonOf(forecast) === 'no-capacity')
    .reduce((sum, { unready }) => sum + (unready?.missingCacheBytes ?? 0), 0);
}

/** Returns a sentence that quotes the most common detail, or an empty string if no snapshot has a detail. */
function exampleOf(group: readonly SnapshotForecast[]): string {
  const details = group.flatMap(({ unready }) => unready?.detail || []);
  const [same = []] = [...Map.groupBy(details, (detail) => detail).values()].sort((a, b) => b.length - a.length);
  const [detail] = same;
  if (detail === undefined) return '';
  return ` ${same.length === group.length ? 'Cause' : 'For example'}: ${detail.replace(/\.$/, '')}.`;
}

/** Formats each reason as a line with its totals, followed by an indented line with the fix. */
export function reasonLines(reasons: readonly UnreadySummary[]): string[] {
  return reasons.flatMap(({ reason, snapshots, storeBytes, message, fix }) => [
    `${snapshots} ${reason}${storeBytes > 0 ? ` (${formatBytes(storeBytes)})` : ''}: ${message}`,
    `  ${fix}`,
  ]);
}

/** Returns a single warning that covers all recent snapshots that will not become ready without operator action. */
export function shelvedFindings(reasons: readonly UnreadySummary[]): Finding[] {
  const lasting = reasons.filter(({ isWarning }) => isWarning);
  if (lasting.length === 0) return [];
  const count = lasting.reduce((sum, { snapshots }) => sum + snapshots, 0);
  const byReason = lasting.map(({ snapshots, reason }) => `${snapshots} ${reason}`).join(', ');
  return [
    {
      check: SHELVED_CHECK,
      level: 'warning',
      message: `${counted(count, 'recent shelved snapshot')} cannot become ready: ${byReason}`,
      advice: '"quarry shelved" lists the snapshots and the fix for each reason.',
      isLocal: true,
    },
  ];
}
