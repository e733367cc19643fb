/** Builds the console's overview page from the host reports. Has no side effects. */
import type { HostProgress, Overview } from '@quarry/summaries';
import { withHostNames } from '@quarry/download/history';
import { STORM_GAP_MS } from './report-messages.ts';
import type { KnownHost, ReportTable } from './report-table.ts';

export interface OverviewFacts {
  /** The current values of `Clock.now` and `Clock.wallMs`. */
  readonly nowMs: number;
  readonly wallMs: number;
  /** Excludes banned hosts. */
  readonly hosts: readonly KnownHost[];
  /** The connected hosts, including this one. */
  readonly members: ReadonlyMap<string, { readonly role: string }>;
  readonly names: ReadonlyMap<string, string>;
  readonly traffic: ReturnType<ReportTable['traffic']>;
  /** The cluster-wide limit on reads from Glance. Infinity if unlimited. */
  readonly limitBytesPerSecond: number;
}

export function makeOverview(facts: OverviewFacts): Overview {
  const { wallMs, hosts, members, limitBytesPerSecond: limit } = facts;
  const { agoMs, ...traffic } = facts.traffic;
  const links = hosts
    .filter(({ peer }) => members.get(peer)?.role === 'seeder')
    .map(({ report }) => report?.linkBytesPerSecond ?? 0);
  return {
    atMs: wallMs - agoMs,
    store: {
      ...traffic,
      limitBytesPerSecond: limit < Infinity ? limit : null,
      linkBytesPerSecond: links.length === 0 || links.includes(0) ? null : links.reduce((sum, link) => sum + link),
    },
    hosts: lastStorm(facts),
  };
}

/** Returns the hosts that have been downloading since the whole cluster was last idle. */
function lastStorm({ hosts, names, nowMs }: OverviewFacts): HostProgress[] {
  const busy = hosts.flatMap(({ peer, host, zone, progress }) => {
    // A host that only waited for a seeder, without a download following, has nothing to show.
    if (!progress || progress.running + progress.done + progress.failed + progress.totalBytes === 0) return [];
    const endedMs = progress.running > 0 ? nowMs : progress.endedMs;
    const beganMs = progress.endedMs - progress.elapsedMs - progress.gapsMs;
    return { host: names.get(peer) || host, zone, progress, beganMs, endedMs };
  });
  const storm: HostProgress[] = [];
  let stormBeganMs = Infinity;
  for (const { host, zone, progress, beganMs, endedMs } of busy.sort((a, b) => b.endedMs - a.endedMs)) {
    if (storm.length > 0 && endedMs < stormBeganMs - STORM_GAP_MS) break;
    stormBeganMs = Math.min(stormBeganMs, beganMs);
    const { running, waiting, done, failed, totalBytes, bytesBySource, gapsMs, etaMs, cause, bottleneck } = progress;
    const elapsedMs = Math.round(endedMs - beganMs - gapsMs);
    const times = { elapsedMs, gapsMs, etaMs, cause: withHostNames(cause, names), bottleneck };
    storm.push({ host, zone, downloads: { running, waiting, done, failed }, totalBytes, bytesBySource, ...times });
  }
  return storm.sort((a, b) => (a.host < b.host ? -1 : 1));
}
