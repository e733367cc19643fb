/** Turns what a seeder knows about the other hosts into findings, one for each problem. Has no side effects. */
import type { Finding, NamedHost } from '@quarry/summaries';
import type { SnapshotForm } from '@quarry/pins';
import { counted } from '@quarry/runtime';
import type { Role } from '@quarry/tracker';
import type { HostOutage } from '../common/call-types.ts';
import { listHosts } from '../common/list-hosts.ts';
import { knownCause } from '../common/problem-fixes.ts';
import { compareHosts, outageFindings } from './host-outages.ts';
import type { HostHealth, Problem } from './problem-messages.ts';

export interface ReportingHost extends NamedHost {
  readonly role: Role;
  /** Undefined if the host has not reported. */
  readonly health: HostHealth | undefined;
}

type Reported = Problem & { readonly from: NamedHost };

/** The name of the check under which the other hosts' problems are listed. */
const CHECK = 'hosts';
/** Limits the output, because hosts choose their own text. */
const MAX_LINES_PER_CAUSE = 5;
/** The causes of passthrough mode, which `outageFindings` lists even if the host does not report. */
const PASSTHROUGH = ['passthrough', 'cache'];

/** `others` are the connected hosts. */
export function clusterFindings(others: readonly ReportingHost[], outages: readonly HostOutage[]): Finding[] {
  const sorted = others.toSorted(compareHosts);
  const reported = sorted.flatMap(({ peer, host, health }) =>
    (health?.problems ?? []).map((problem) => ({ ...problem, from: { peer, host } })),
  );
  const byCause = Map.groupBy(reported, ({ cause }) => knownCause(cause));
  // Every host fails to connect to a seeder that is offline, which is one problem and not theirs.
  if (outages.some(({ kind }) => kind === 'absent-seeder')) byCause.delete('bootstrap');
  const withDetail = (outage: Finding): Finding => {
    const [first] = byCause.get(outage.cause ?? '') ?? [];
    return first ? { ...outage, message: `${outage.message}. ${first.from.host} reports: ${first.message}` } : outage;
  };
  return [
    ...outageFindings(outages).map((outage) =>
      PASSTHROUGH.includes(outage.cause ?? '') ? withDetail(outage) : outage,
    ),
    ...[...byCause]
      .filter(([cause]) => !PASSTHROUGH.includes(cause))
      .flatMap(([cause, problems]) => groupByFix(problems).map((group) => findingOf(cause, group)))
      .sort((a, b) => b.hosts.length - a.hosts.length),
    ...unverifiedFindings(sorted.filter(({ health }) => !health)),
  ];
}

/** Returns the compute hosts on which an unshelve would be slow even if its snapshot is ready. */
export function findSlowHosts(others: readonly ReportingHost[], outages: readonly HostOutage[]): NamedHost[] {
  const slow = [
    ...others.filter(({ role, health }) => role === 'node' && health?.slowsUnshelves),
    ...outages.filter(({ kind }) => kind !== 'waiting' && kind !== 'absent-seeder'),
  ];
  return distinct(slow).sort(compareHosts);
}

/**
 * Returns the snapshot forms that these compute hosts read in an unshelve. A host that has not reported yet is left out,
 * so that its restart makes no snapshot unready. Until any host has reported, both forms count as needed.
 */
export function findSnapshotForms(hosts: readonly (HostHealth | undefined)[]): ReadonlySet<SnapshotForm> {
  const reported = hosts.filter((health) => health !== undefined);
  if (hosts.length > 0 && reported.length === 0) return new Set(['file', 'rawImage']);
  return new Set(reported.map(({ preparesDisks }) => (preparesDisks ? 'rawImage' : 'file')));
}

function distinct(hosts: readonly NamedHost[]): NamedHost[] {
  return [...new Map(hosts.map(({ peer, host }) => [peer, { peer, host }])).values()];
}

/**
 * Splits the problems of one cause by their fix, so that no host's advice is shown for another host. The smallest
 * groups are merged if there are too many.
 */
function groupByFix(problems: readonly Reported[]): (readonly Reported[])[] {
  const groups = largestFirst(problems, ({ cause, isError, advice }) => `${cause}\n${isError}\n${advice}`);
  if (groups.length <= MAX_LINES_PER_CAUSE) return groups;
  const advice = 'Run "quarry doctor" on each of these hosts.';
  const rest = groups.splice(MAX_LINES_PER_CAUSE - 1).flat();
  return [...groups, rest.map((problem) => ({ ...problem, advice }))];
}

/** Sorts by the number of hosts rather than problems, so that one host cannot outweigh others by repeating itself. */
function largestFirst(problems: readonly Reported[], keyOf: (problem: Reported) => string): Reported[][] {
  return [...Map.groupBy(problems, keyOf).values()]
    .map((group) => ({ group, hosts: new Set(group.map(({ from }) => from.peer)).size }))
    .sort((a, b) => b.hosts - a.hosts)
    .map(({ group }) => group);
}

function findingOf(cause: string, group: readonly Reported[]): Finding & Required<Pick<Finding, 'hosts'>> {
  const hosts = distinct(group.map(({ from }) => from));
  // The details, such as paths and counts, can differ between hosts.
  const [[example] = [], ...different] = largestFirst(group, ({ message }) => message);
  const where = hosts.length > 1 ? ` on ${example?.from.host}` : '';
  const verb = `${hosts.length > 1 ? 'report' : 'reports'}${different.length > 0 ? `, for example${where}` : ''}`;
  return {
    check: CHECK,
    cause,
    level: group.some(({ isError }) => isError) ? 'error' : 'warning',
    message: `${listHosts(hosts)} ${verb}: ${example?.message}`,
    advice: example?.advice ?? '',
    hosts,
  };
}

/** A host that reports nothing must not pass for a healthy one. */
function unverifiedFindings(silent: readonly ReportingHost[]): Finding[] {
  if (silent.length === 0) return [];
  const message = `the health of ${counted(silent.length, 'host')} is unknown, because no report has arrived: ${listHosts(silent)}`;
  const advice = 'A host reports within seconds of connecting. If this persists, run "quarry status" on the host.';
  return [{ check: CHECK, cause: 'unreported', level: 'warning', message, advice, hosts: distinct(silent) }];
}
