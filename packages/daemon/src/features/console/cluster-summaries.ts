/**
 * Provides the console's data about other hosts. The host that runs the tracker stores the host reports, and the other
 * seeders request summaries from it.
 */
import type { ClusterSavings, DownloadSummary, Overview, RunningSummary } from '@quarry/summaries';
import { notableDownloads } from '@quarry/download/history';
import { within } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import { tryParse } from '@quarry/runtime/schema';
import * as v from 'valibot';
import type { Cluster } from '../../node/open-cluster.ts';
import type { Base } from '../../node/base.ts';
import type { Disk } from '../../node/open-disk.ts';
import type { OperatorState } from '../../operator/operator-state.ts';
import { makeOverview } from './make-overview.ts';
import { mayShowCluster } from './open-reports.ts';
import type { KnownHost, ReportTable } from './report-table.ts';
import { sumSavings } from './sum-savings.ts';
import type { ReportedHosts } from './summaries.ts';

interface SummaryParts {
  readonly base: Base;
  readonly disk: Disk;
  readonly operator: OperatorState;
  readonly cluster: Cluster;
}

interface ClusterSummaries {
  readonly overview: Overview;
  /** Null unless the totals cover the whole cluster, because no host knows how much was read on its behalf. */
  readonly savings: ClusterSavings | null;
  readonly hosts: ReportedHosts;
  readonly transfers: readonly RunningSummary[];
  readonly fetches: readonly DownloadSummary[];
}

type ShowSummary = <Name extends keyof ClusterSummaries>(
  name: Name,
  options: Abortable,
) => Promise<ClusterSummaries[Name]>;

/** Limits that keep a response to another seeder within the 1 MiB maximum. */
const MAX_TRANSFERS = 1500;
const MAX_FETCHES = 600;
const REQUEST_TIMEOUT_MS = 3000;

export function createClusterSummaries(
  { base, disk, operator, cluster }: SummaryParts,
  table: ReportTable,
): ShowSummary {
  const { clock } = base;
  const { self } = disk;
  const { swarm } = cluster;
  const isTracker = (): boolean => swarm.tracker()?.peer === self.peer && mayShowCluster(base);
  const isAdmitted = (peer: string): boolean => !operator.banned.has(peer) && !operator.hosts.removed.has(peer);
  const facts = () => ({
    wallMs: clock.wallMs(),
    hosts: table.hosts().filter(({ peer }) => peer === self.peer || (isTracker() && isAdmitted(peer))),
    members: new Map([self, ...swarm.members()].map((member) => [member.peer as string, member])),
  });
  /** Overwrites the node and zone of each entry, so that a host can only report its own downloads. */
  const ofOthers = <T>(list: (host: KnownHost) => readonly T[] | undefined) =>
    facts().hosts.flatMap((host) =>
      host.peer === self.peer ? [] : (list(host) ?? []).map((one) => ({ ...one, node: host.peer, zone: host.zone })),
    );
  const summaries: { readonly [Name in keyof ClusterSummaries]: () => ClusterSummaries[Name] } = {
    overview() {
      const more = { nowMs: clock.now(), names: cluster.hostNames(), traffic: table.traffic() };
      const overview = makeOverview({ ...facts(), ...more, limitBytesPerSecond: swarm.originLimit() });
      if (isTracker()) return overview;
      const tracker = cluster.trackerSummary();
      const where = `For the whole cluster, run "quarry console" on ${tracker && !tracker.isFallback ? tracker.host : 'a seeder'}.`;
      return { ...overview, onlyThisHost: `These statistics cover this host only. ${where}` };
    },
    savings: () => (isTracker() ? sumSavings(table.hosts(), clock.wallMs()) : null),
    hosts() {
      const now = facts();
      const versions = new Map(swarm.members().map(({ peer, version }) => [peer as string, version]));
      const stats = now.hosts.flatMap(({ peer, report }) =>
        report ? [[peer, { ...report.stats, version: versions.get(peer) ?? '', atMs: now.wallMs }] as const] : [],
      );
      const absent = self.role === 'seeder' || isTracker() ? swarm.absentMembers() : [];
      const silent = absent.map(({ peer, host, zone, role }) => ({ peer, host, zone, role }));
      return { stats: { ...Object.fromEntries(stats), [self.peer]: cluster.ownStats() }, silent };
    },
    transfers() {
      const others = ofOthers(({ report }) => report?.transfers).map((one) => ({
        ...one,
        fetch: `${one.node}/${one.fetch}`,
      }));
      return [...cluster.downloads.running(), ...others].slice(0, MAX_TRANSFERS);
    },
    fetches: () => notableDownloads([...cluster.downloads.recent(), ...ofOthers(({ ended }) => ended)], MAX_FETCHES),
  };
  cluster.memberReports.provide('console', (query) => {
    const name = tryParse(v.object({ name: v.string() }), query)?.name ?? '';
    return isTracker() && Object.hasOwn(summaries, name) ? summaries[name as keyof ClusterSummaries]() : undefined;
  });
  return async (name, { signal }) => {
    const tracker = swarm.tracker();
    // The tracker responds only to seeders, and its response is trusted only if the tracker is itself a seeder.
    const mayRequest = self.role === 'seeder' && tracker?.isTrusted && tracker.peer !== self.peer;
    const answer = mayRequest
      ? await within(clock, REQUEST_TIMEOUT_MS, signal, (options) =>
          swarm.requestReport(tracker.peer, 'console', { name }, options),
        ).catch((error: unknown) => base.logger.debug('cannot get the console summary from the tracker', { error }))
      : undefined;
    return (answer as ClusterSummaries[typeof name] | undefined) ?? summaries[name]();
  };
}
