import { readyText, savingsText, unreadyText } from '@quarry/summaries';
import type { ClusterSavings, Finding, HealthSummary, Savings } from '@quarry/summaries';
import { counted, formatBytes, formatDuration, formatRate, moveToFront } from '@quarry/runtime';
import { progressBar, shortened, textTable, wrap } from '../../cli/terminal.ts';
import type { DaemonStatus } from '../../common/call-types.ts';
import { groupByVersion, versionLines } from '../../common/host-versions.ts';
import { MAX_LISTED_HOSTS } from '../../common/list-hosts.ts';
import { reasonLines } from '../../common/unready-reasons.ts';
import { lazyFileLines, lazyHostLines, lazyReaderLines } from '../../cli/lazy-file-lines.ts';

export interface StatusReport {
  readonly status: DaemonStatus;
  readonly health: HealthSummary;
  /** See `Overview.savings`. */
  readonly savings?: ClusterSavings | null | undefined;
  /** On a seeder, how many downloads on other hosts are waiting for a seeder. Default: 0. */
  readonly waitingElsewhere?: number;
}

const WIDTH = 100;
const LABEL_WIDTH = 11;
const MAX_BARS = 6;
const MAX_NAME = 32;

export function statusText(report: StatusReport, { isVerbose }: { readonly isVerbose: boolean }): string {
  const { status } = report;
  const problems = problemsOf(report);
  return [
    ...wrap(`${headline(report, problems)} ${placeOf(status)}`, WIDTH),
    '',
    ...section('Now', activityLines(report)),
    ...section('Lazy', [
      ...lazyFileLines(status.lazyFiles),
      ...lazyReaderLines(status.lazyReaders),
      ...lazyHostLines(status.lazyHosts),
    ]),
    ...(status.role === 'seeder' ? savingsSections(report) : section('Today', downloadedLines(status))),
    ...section('Shelved', readinessLines(status)),
    ...section('Tracker', [trackerText(status)]),
    ...section('Versions', versionLines(groupByVersion([status, ...status.swarm.members]))),
    ...section('Problems', problemLines(problems, isVerbose)),
    ...section('Console', ['run "quarry console" to open it in a browser']),
    ...(isVerbose
      ? ['', ...detailLines(status)]
      : ['', 'Run "quarry status --verbose" to see addresses, limits and the other hosts.']),
  ].join('\n');
}

/** Formats the single-line status that `quarry status --watch` writes when its output is not a terminal. */
export function statusLine(report: StatusReport): string {
  const [first] = activityLines(report);
  return `${headline(report, problemsOf(report))} Now: ${first ?? ''}`;
}

function headline({ status }: StatusReport, problems: readonly Finding[]): string {
  const { host } = status;
  const errors = problems.filter(({ level }) => level === 'error').length;
  const counts = [
    ...(errors > 0 ? [counted(errors, 'error')] : []),
    ...(problems.length > errors ? [counted(problems.length - errors, 'warning')] : []),
  ].join(' and ');
  if (errors > 0) return `${host} has ${counts}.`;
  if (problems.length > 0) return `${host} is running, with ${counts}.`;
  return `${host} is healthy.`;
}

function placeOf({ role, zone, uptimeMs, members }: DaemonStatus): string {
  const cluster =
    members === 1 ? 'with no other hosts in the cluster yet' : `with ${counted(members - 1, 'other host')}`;
  return `${role === 'seeder' ? 'Seeder' : 'Node'} in zone ${zone}, up for ${formatDuration(uptimeMs)}, ${cluster}.`;
}

function readinessLines({ readiness }: DaemonStatus): string[] {
  if (!readiness || readiness.snapshots === 0) return [];
  const { snapshots, recentSnapshots, readyRecentSnapshots, caveat } = readiness;
  const unready = unreadyText(readiness, formatBytes);
  const lines = [unready ? `${readyText(readiness)}. ${unready}` : readyText(readiness)];
  if (caveat) lines.push(caveat);
  if (recentSnapshots > 0 && recentSnapshots < snapshots)
    lines.push(`Recent snapshots that are ready: ${readyRecentSnapshots} of ${recentSnapshots}`);
  lines.push(...reasonLines(readiness.reasons));
  const { bytes, bytesPerSecond } = readiness.backgroundReads;
  if (bytes > 0 || bytesPerSecond > 0)
    lines.push(
      `Background reads from Glance: ${formatBytes(bytes)} since startup, currently ${formatRate(bytesPerSecond)}`,
    );
  return lines;
}

function trackerText({ tracker, nodeId }: DaemonStatus): string {
  if (!tracker) return 'none yet; still searching';
  const name = tracker.peer === nodeId ? 'this host' : tracker.host || tracker.peer;
  return tracker.isFallback ? `${name} (fallback until a seeder is reachable)` : name;
}

function activityLines({ status: { role, activity, origin }, waitingElsewhere = 0 }: StatusReport): string[] {
  const { downloads, reads, sentBytesPerSecond } = activity;
  const rate = downloads.reduce((sum, { bytesPerSecond }) => sum + bytesPerSecond, 0);
  const waiting = downloads.filter(({ isAwaitingSeeder }) => isAwaitingSeeder).length;
  const receiving = downloads.length - waiting;
  const work = [
    ...(receiving > 0 ? [`downloading ${counted(receiving, 'image')} at ${formatRate(rate)}`] : []),
    ...(waiting > 0 ? [`${counted(waiting, 'download')} waiting for a seeder`] : []),
    ...(waitingElsewhere > 0 ? [`${counted(waitingElsewhere, 'download')} on other hosts waiting for a seeder`] : []),
    ...(reads.length > 0 ? [`reading ${counted(reads.length, 'image')} from ${originName(origin)}`] : []),
    ...(sentBytesPerSecond > 0 ? [`sending ${formatRate(sentBytesPerSecond)} to other hosts`] : []),
  ];
  const idle = role === 'seeder' ? 'waiting for requests' : 'no downloads';
  const summary = work.length > 0 ? work.join(', ') : idle;
  const bars = [...downloads, ...reads];
  const nameWidth = Math.min(MAX_NAME, Math.max(0, ...bars.map(({ name }) => name.length)));
  const more = bars.length - MAX_BARS;
  return [
    summary,
    ...bars.slice(0, MAX_BARS).map((item) => {
      const name = shortened(item.name, MAX_NAME).padEnd(nameWidth);
      if ('isAwaitingSeeder' in item && item.isAwaitingSeeder) return `${name} waiting for a seeder`;
      const left = 'etaMs' in item && item.etaMs !== null ? `, ${formatDuration(item.etaMs)} left` : '';
      return `${name} ${progressBar(item.doneBytes, item.totalBytes, 20)}${left}`;
    }),
    ...(more > 0 ? [`and ${more} more`] : []),
  ];
}

function savingsSections({ savings }: StatusReport): string[] {
  if (!savings)
    return section('Today', ["the savings are unknown, because the tracker has not provided the hosts' totals"]);
  const lineOf = (period: Savings): string => {
    const { requested, sent, difference, share } = savingsText(period, formatBytes);
    return `${requested}, and ${sent}: ${difference}${share}`;
  };
  return [...section('Today', [lineOf(savings.today)]), ...section('Week', [lineOf(savings.week)])];
}

function downloadedLines({ today, ...status }: DaemonStatus): string[] {
  const { local, peer, seeder, origin } = today.bytesBySource;
  const total = local + peer + seeder + origin;
  const failed =
    today.failed === 0 ? [] : [`${counted(today.failed, 'download')} failed: run "quarry explain" to list them`];
  if (total === 0) return ['no images downloaded yet', ...failed];
  const sources = [
    [local, 'the local cache'],
    [peer, 'other hosts'],
    [seeder, 'the seeder'],
    [origin, originName(status.origin)],
  ] as const;
  const since = new Date(today.sinceMs);
  const isWholeDay = since.getHours() + since.getMinutes() === 0;
  const images = `${counted(today.images, 'image')} downloaded${isWholeDay ? '' : ` since ${timeOf(since)}`}`;
  const unshared =
    local + peer === 0 && today.whyNotShared ? [`nothing was shared, because ${today.whyNotShared}`] : [];
  return [
    `${images}, ${formatBytes(total)}: ${sources
      .filter(([bytes]) => bytes > 0)
      .map(([bytes, from]) => `${formatBytes(bytes)} from ${from}`)
      .join(', ')}`,
    ...unshared,
    ...failed,
  ];
}

/** `kind` is the `origin.kind` setting. A node without an origin reads from Glance through its gateway. */
function originName(kind: string): string {
  return kind === 'directory' ? 'the image directory' : 'Glance';
}

function problemsOf({ health }: StatusReport): Finding[] {
  const problems = health.findings.filter(({ level }) => level !== 'ok');
  return moveToFront(problems, ({ level }) => level === 'error');
}

function problemLines(problems: readonly Finding[], isVerbose: boolean): string[] {
  if (problems.length === 0) return ['none'];
  return problems.flatMap(({ level, message, advice, hosts = [] }) => {
    const all = isVerbose
      ? `All hosts: ${hosts.map(({ host }) => host).join(', ')}`
      : '"quarry status --verbose" lists all of these hosts.';
    return [
      `${level === 'error' ? 'ERROR' : 'warning'}: ${message}`,
      ...(advice === '' ? [] : [`  ${advice}`]),
      ...(hosts.length > MAX_LISTED_HOSTS ? [`  ${all}`] : []),
    ];
  });
}

function detailLines(status: DaemonStatus): string[] {
  const { cache, network, limits, crossZone, skipped } = status;
  const hosts = status.swarm.members;
  const limit = (rate: number | null): string => (rate === null ? 'unlimited' : `at most ${formatRate(rate)}`);
  const slow = network.libp2p.receivedBytes + network.libp2p.sentBytes;
  return [
    ...section('Version', [`${status.version}, hashing with ${status.digest}`]),
    ...section('Peer ID', [status.nodeId]),
    ...section('Addresses', status.addresses),
    ...section('Cache', [
      `${cache.directory}: ${formatBytes(cache.cachedBytes)} of ${formatBytes(cache.maxBytes)} used`,
    ]),
    ...section('Memory', [formatBytes(status.memory.rssBytes)]),
    ...section('Data', [
      `received ${formatBytes(network.bulk.receivedBytes)}, sent ${formatBytes(network.bulk.sentBytes)}`,
      ...(slow > 0 ? [`plus ${formatBytes(slow)} over the slower control port`] : []),
      ...(crossZone.receivedBytes + crossZone.sentBytes > 0
        ? [`cross-zone: received ${formatBytes(crossZone.receivedBytes)}, sent ${formatBytes(crossZone.sentBytes)}`]
        : []),
    ]),
    ...section('Limits', [
      `this host: upload ${limit(limits.uploadBytesPerSecond)}, download ${limit(limits.downloadBytesPerSecond)}`,
      ...originLimitLines(status.originBudget),
    ]),
    ...section(
      'Skipped',
      skipped.map(({ name, reason }) => `${name}: ${reason}`),
    ),
    ...(hosts.length === 0 ? [] : ['', hostTable(hosts)]),
  ];
}

function originLimitLines(summary: DaemonStatus['originBudget'] | null): string[] {
  if (!summary) return ['Glance: unlimited'];
  const { budget, current } = summary;
  const reads = budget.reads === null ? '' : `, ${counted(budget.reads, 'concurrent read')}`;
  const own = current.bytesPerSecond;
  const now = own === 0 ? 'This host is not reading from Glance' : `This host is reading at ${formatRate(own)}`;
  return [`Glance: cluster-wide limit ${formatRate(budget.bytesPerSecond ?? Infinity)}${reads}. ${now}`];
}

function hostTable(hosts: DaemonStatus['swarm']['members']): string {
  return textTable(
    ['host', 'role', 'zone', 'version', 'peer ID'],
    hosts
      .map(({ peer, host, role, zone, version }) => [host || '?', role, zone, version, peer])
      .toSorted((a, b) => `${a[0]}`.localeCompare(`${b[0]}`)),
  );
}

/** Formats a section with the label in front of its first line, and wraps long lines. */
function section(label: string, lines: readonly string[]): string[] {
  const wrapped = lines.flatMap((line) => wrap(line, WIDTH - LABEL_WIDTH));
  return wrapped.map((line, index) => `${(index === 0 ? label : '').padEnd(LABEL_WIDTH)}${line}`);
}

function timeOf(time: Date): string {
  return `${String(time.getHours()).padStart(2, '0')}:${String(time.getMinutes()).padStart(2, '0')}`;
}
