/** The daemon side of `quarry status`: serves the daemon's state, its metrics, and image and host names. */
import { digestBackend, imageRef } from '@quarry/content';
import type { Abortable } from '@quarry/runtime';
import { dataProblems } from '@quarry/tracker';
import { limitsOf, originBudgetOf } from '../../common/call-types.ts';
import type { ActivitySummary, DaemonStatus, HostOutage } from '../../common/call-types.ts';
import { groupByVersion } from '../../common/host-versions.ts';
import { summarizeReadiness } from '../../common/unready-reasons.ts';
import * as api from '../../control/control-api.ts';
import { setStats, setOutages } from '../../metrics/open-metrics.ts';
import { listWarnings } from '../../node/list-warnings.ts';
import type { Node } from '../../node/node.ts';
import { version } from '../../version.ts';

export function connectStatus(node: Node): void {
  const { base, cluster, images, metrics } = node;
  const { clock } = base;
  const startedMs = clock.now();
  metrics.onScrape(() => setMetrics(node));
  node.serve(api.showStatus, ({ signal }) => readStatus(node, clock.now() - startedMs, { signal }));
  node.addRoutes([
    {
      ...api.showMetrics,
      handle: async () => ({
        kind: 'bytes',
        headers: { 'content-type': 'text/plain; version=0.0.4' },
        body: await metrics.text(),
      }),
    },
  ]);
  node.serve(api.showNames, () => ({
    images: Object.fromEntries(images.labels.all().filter(([image, name]) => image !== name)),
    hosts: Object.fromEntries(cluster.hostNames()),
  }));
}

function outagesOf(node: Node): readonly HostOutage[] {
  const { disk, cluster } = node;
  return disk.self.role === 'seeder' ? cluster.outages() : [];
}

function setMetrics(node: Node): void {
  const { base, disk, operator, cluster, metrics } = node;
  const { self, cache } = disk;
  const { swarm } = cluster;
  const { isPaused, isDraining } = operator.summary();
  metrics.set('quarry_paused', Number(isPaused));
  metrics.set('quarry_draining', Number(isDraining));
  metrics.set('quarry_audit_failures_total', operator.audit.failures);
  for (const problem of dataProblems)
    metrics.set('quarry_data_problem', Number(problem === swarm.dataFinding()?.problem), { problem });
  setOutages(metrics, outagesOf(node));
  setStats(metrics, {
    ...self,
    members: [self, ...swarm.members()],
    bannedPeers: operator.banned.all.length,
    usage: cache.usage(),
    cacheMaxBytes: base.config.cache.maxBytes,
    swarm: swarm.stats(),
    rates: swarm.rates(),
  });
}

async function readStatus(node: Node, uptimeMs: number, { signal }: Abortable): Promise<DaemonStatus> {
  const { base, disk, operator, cluster, images, lazyFiles } = node;
  const { self, cache } = disk;
  const { swarm, network } = cluster;
  const incomplete = await lazyFiles.list({ signal });
  const lazyReaders = await lazyFiles.findReaders();
  const lazyPins = images.pins.list().filter(({ owner, state }) => owner === 'lazy' && state === 'complete');
  const readiness = await images.shelved.readiness();
  const stats = swarm.stats();
  const { transfer } = stats;
  const hosts = swarm.members();
  const peers = stats.tracker ? hosts : [];
  const names = cluster.hostNames();
  const offender = (peer: string, isBanned: boolean, problem: string): DaemonStatus['offenders'][number] => ({
    peer,
    host: names.get(peer) || null,
    isBanned,
    problem,
  });
  const host = names.get(self.peer) ?? self.host;
  const members = hosts.map((member) => ({ ...member, host: names.get(member.peer) ?? member.host }));
  return {
    version,
    versions: groupByVersion([{ host, version }, ...members]),
    host,
    nodeId: self.peer,
    role: self.role,
    zone: self.zone,
    uptimeMs,
    activity: activitySummary(node),
    lazyFiles: incomplete,
    lazyReaders,
    lazyHosts: [...new Set(lazyPins.map(({ requester }) => names.get(requester) || requester))],
    readiness: readiness && summarizeReadiness(readiness),
    today: cluster.dailyTotals.today(),
    warnings: listWarnings(node),
    outages: outagesOf(node),
    addresses: network.addresses(),
    digest: `${digestBackend.kind}, ${digestBackend.name}`,
    origin: images.origin?.kind ?? 'none',
    skipped: images.skipped.all(),
    cache: { directory: disk.cacheDirectory, maxBytes: base.config.cache.maxBytes, ...cache.usage() },
    memory: { rssBytes: process.memoryUsage.rss() },
    members: hosts.length + 1,
    peers: peers.length,
    swarm: {
      members,
      peers: peers.map(({ peer }) => ({ peer, sentBytes: 0, receivedBytes: 0, ...transfer.peers.get(peer) })),
      banned: operator.banned.all.map(({ peer, reason }) => ({ peer, reason })),
    },
    tracker: cluster.trackerSummary(),
    originBudget: originBudgetOf(stats.quota),
    offenders: [
      ...operator.banned.all.map(({ peer, reason }) => offender(peer, true, reason)),
      ...stats.scheduler.suspended.map(({ peer, reason }) => offender(peer, false, reason)),
    ],
    crossZone: { receivedBytes: transfer.crossZoneReceivedBytes, sentBytes: transfer.crossZoneSentBytes },
    network: {
      bulkAddresses: swarm.dataAddresses(),
      bulkConnections: transfer.connections,
      bulkFallbacks: transfer.fallbacks,
      bulkRefused: transfer.refusedConnections,
      bulk: transfer.bulk,
      libp2p: transfer.libp2p,
    },
    limits: limitsOf(swarm.rates()),
    control: operator.summary(),
    leaving: stats.leaving,
  };
}

function activitySummary({ cluster, images }: Node): ActivitySummary {
  const { rates, downloads } = cluster;
  const { originReads, labels } = images;
  const named = <T extends { readonly image: string }>(item: T): T & { readonly name: string } => ({
    ...item,
    name: labels.of(imageRef(item.image)).name,
  });
  return {
    downloads: downloads.running().map(named),
    reads: [...originReads].map(named),
    sentBytesPerSecond: rates.rate('sentBytes'),
    receivedBytesPerSecond: rates.rate('receivedBytes'),
    originBytesPerSecond: rates.rate('originEgressBytes'),
  };
}
