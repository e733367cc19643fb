/** Builds the console's overview page from the host reports. Has no side effects. */
import type { Finding, HostProgress, Overview, Savings } from '@quarry/summaries';
import { dayOf, sumDays, WEEK_DAYS, withHostNames } from '@quarry/download/history';
import { counted } from '@quarry/runtime';
import { outageFindings } from '../../cluster/host-outages.ts';
import type { HostOutage } from '../../common/call-types.ts';
import { SLOW_UNSHELVES_TOPIC } from '../../common/warnings.ts';
import { STORM_GAP_MS } from './report-messages.ts';
import type { KnownHost, ReportTable } from './report-table.ts';

export interface OverviewFacts {
  /** The current values of `Clock.now` and `Clock.wallMs`. */
  readonly nowMs: number;
  readonly wallMs: number;
  readonly self: string;
  /** Excludes banned hosts. */
  readonly hosts: readonly KnownHost[];
  /** The connected hosts, including this one. */
  readonly members: ReadonlyMap<string, { readonly role: string }>;
  readonly outages: readonly HostOutage[];
  readonly names: ReadonlyMap<string, string>;
  readonly traffic: ReturnType<ReportTable['traffic']>;
  /** The cluster-wide limit on reads from Glance. Infinity if unlimited. */
  readonly limitBytesPerSecond: number;
}

/** Grace period for a host's first report, which normally arrives within a second of joining. */
const FIRST_REPORT_MS = 10_000;
const NAMED_HOSTS = 5;
/** Name of the check that lists the hosts whose unshelves are slow for a persistent reason. */
export const SLOW_HOSTS_CHECK = 'slow-hosts';

export function makeOverview(facts: OverviewFacts): Overview {
  const { wallMs, hosts, members, limitBytesPerSecond: limit } = facts;
  const { agoMs, ...traffic } = facts.traffic;
  const runningBytes = hosts.reduce((sum, { report }) => sum + (report?.progress?.runningBytes ?? 0), 0);
  const savings = (days: number): Savings => {
    const { bytesBySource, sentBytes, plainSentBytes } = totalsOf(hosts, wallMs, days);
    return { bytesBySource, runningBytes, sentBytes, plainSentBytes };
  };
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
    saved: { today: savings(1), week: savings(WEEK_DAYS) },
    hosts: lastStorm(facts),
    attention: findProblems(facts),
  };
}

/**
 * Corrects the savings in a node's overview of itself. Seeders report the data that they send, so without their
 * reports, everything that the node received from them would count as saved. The result matches `quarry status`.
 */
export function withOwnSavings(overview: Overview): Overview {
  const own = ({ bytesBySource }: Savings): Savings => ({
    bytesBySource,
    sentBytes: bytesBySource.seeder + bytesBySource.origin,
  });
  const { saved } = overview;
  return { ...overview, saved: saved && { today: own(saved.today), week: own(saved.week) } };
}

function totalsOf(hosts: readonly KnownHost[], wallMs: number, days: number) {
  const first = dayOf(wallMs) - days + 1;
  return sumDays(hosts.flatMap((host) => host.days.filter(({ day }) => day >= first)));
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

function findProblems(facts: OverviewFacts): Finding[] {
  const { hosts, members, names, wallMs, self } = facts;
  const findings = outageFindings(facts.outages);
  const add = (check: string, of: readonly KnownHost[], message: string, advice: string): void => {
    const list = of.slice(0, NAMED_HOSTS).map(({ peer, host }) => names.get(peer) || host || peer);
    const more = of.length > NAMED_HOSTS ? ` and ${of.length - NAMED_HOSTS} more` : '';
    if (of.length > 0)
      findings.push({ check, level: 'warning', message: `${list.join(', ')}${more}: ${message}`, advice });
  };
  const failedOf = (host: KnownHost): number => totalsOf([host], wallMs, 1).failed;
  const failing = hosts.filter((host) => failedOf(host) > 0).sort((a, b) => failedOf(b) - failedOf(a));
  const failed = counted(totalsOf(failing, wallMs, 1).failed, 'download');
  add('failed-downloads', failing, `${failed} failed today`, 'See the Downloads page for the cause.');
  // This host is excluded because its own health checks cover it.
  const others = hosts.filter(({ peer }) => peer !== self && members.has(peer));
  const inState = (state: string): KnownHost[] => others.filter(({ report }) => report?.stats.state === state);
  add(
    'paused-hosts',
    inState('paused'),
    'reads from Glance are paused',
    'To resume, run "quarry resume" on each affected host.',
  );
  add(
    'draining-hosts',
    inState('draining'),
    'draining',
    'To cancel the drain, run "quarry undrain" on each affected host.',
  );
  const warnings = others.flatMap((host) => (host.report?.warnings ?? []).map((warning) => ({ host, ...warning })));
  const byTopic = Map.groupBy(warnings, ({ topic }) => topic);
  const hostsOf = (some: typeof warnings = []): KnownHost[] => [...new Set(some.map(({ host }) => host))];
  const slowHosts = hostsOf(byTopic.get(SLOW_UNSHELVES_TOPIC));
  add(SLOW_HOSTS_CHECK, slowHosts, 'unshelves are slow', 'Run "quarry status" on each affected host to see the cause.');
  byTopic.delete(SLOW_UNSHELVES_TOPIC);
  for (const same of [...byTopic.values()].sort((a, b) => b.length - a.length).slice(0, 2 * NAMED_HOSTS)) {
    // Warnings with the same topic can differ in detail between hosts.
    const [message = '', ...different] = new Set(same.map((warning) => warning.message));
    const text = different.length > 0 ? `for example, ${message}` : message;
    add('host-warnings', hostsOf(same), text, 'Run "quarry status" on each affected host.');
  }
  const unreported = others.filter(({ report, seenAtMs }) => !report && wallMs - seenAtMs > FIRST_REPORT_MS);
  add(
    'no-reports',
    unreported,
    'no reports received, so downloads are missing from this page',
    'Run "quarry status" on each affected host.',
  );
  return findings;
}
