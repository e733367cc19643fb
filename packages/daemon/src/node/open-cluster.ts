import { createPressureLog, createThreadTimeReader } from '@quarry/download/history';
import type { PeerId } from '@quarry/content';
import { peerOfPublicKey } from '@quarry/network';
import type { Lifecycle } from '@quarry/runtime';
import { findLinkSpeed, openNetwork } from '../cluster/open-network.ts';
import { createMemberStats, createMemberReports } from '../cluster/member-reports.ts';
import { openProblemReports } from '../cluster/problem-reports.ts';
import { openSwarm } from '../cluster/open-swarm.ts';
import type { QuarrySwarm } from '../cluster/quarry-swarm.ts';
import { listReportingHosts } from '../cluster/reporting-hosts.ts';
import { createRateRing } from '../cluster/transfer-rates.ts';
import type { TrackerSummary } from '../common/call-types.ts';
import type { MetricTable } from '../metrics/core-metrics.ts';
import { openMetrics } from '../metrics/open-metrics.ts';
import type { OperatorState } from '../operator/operator-state.ts';
import { handleClones } from './handle-clones.ts';
import { createHeapGrowth } from './heap-growth.ts';
import { createKnownHosts } from './known-hosts.ts';
import type { Base } from './base.ts';
import type { Disk } from './open-disk.ts';
import { openDownloads } from './open-downloads.ts';
import { trimMemoryPeriodically } from './trim-memory.ts';

interface ClusterParts {
  readonly base: Base;
  readonly disk: Disk;
  readonly operator: OperatorState;
  readonly metricSpecs: MetricTable;
}

const RATE_SECONDS = 5;

/** The network, the swarm that runs on top of it, and the components that record its transfers. */
export type Cluster = Awaited<ReturnType<typeof openCluster>>;

export async function openCluster({ base, disk, operator, metricSpecs }: ClusterParts, lifecycle: Lifecycle) {
  const { config, clock, random, logger } = base;
  const { self, credentials, cache, catalog } = disk;
  const configured = config.network.linkBytesPerSecond;
  const linkBytesPerSecond = configured < Infinity ? configured : await findLinkSpeed();
  const { metrics, observe } = openMetrics({ logger, clock, metricSpecs, directory: disk.cacheDirectory }, lifecycle);
  const swarmProblem = (): string | undefined => {
    const problem = swarm.dataFinding()?.problem;
    if (problem === 'receives-nothing' || problem === 'reaches-no-node') return problem;
    return swarm.members().length > 0 ? undefined : 'isolated';
  };
  const readThreads = createThreadTimeReader();
  const pressure = createPressureLog(clock, () => ({ threads: readThreads(), budgetMs: swarm.originWaitMs() }));
  const host = { linkBytesPerSecond, swarmProblem, pressure, runningStreams: () => swarm.runningStreams() };
  const { downloads, dailyTotals } = await openDownloads({ ...base, self, metrics }, host, lifecycle);
  const trust = { keys: [credentials.cluster] };
  const trustsPeer = (peer: string): boolean => swarm.services.client.isSeeder(peer as PeerId);
  const isBanned = (peer: string): boolean => operator.banned.has(peer) || operator.hosts.removed.has(peer);
  let hasLeft = false;
  const admits = (peer: string): boolean => !hasLeft && !isBanned(peer);
  const leaveCluster = (): void => {
    hasLeft = true;
    for (const peer of network.peers()) network.hangUp(peer);
  };
  const onClone = handleClones({ ...base, self }, leaveCluster);
  const network = await openNetwork(
    config,
    { ...base, ...credentials, clusterKey: disk.clusterKey, onClone, banned: operator.banned.all, admits },
    lifecycle,
  );
  const { uploadBytesPerSecond, downloadBytesPerSecond, originBytesPerSecond, originReads } = operator.limits;
  const growHeap = createHeapGrowth({ clock }, process);
  lifecycle.onClose('memory trimming', trimMemoryPeriodically({ clock, logger }));
  const swarm: QuarrySwarm = await openSwarm(
    {
      ...base,
      ...credentials,
      self,
      signer: disk.signer,
      clusterKey: disk.clusterKey,
      cache,
      catalog,
      linkBytesPerSecond,
      network,
      isBusy: () => pressure.wasBusy(),
      rates: { uploadBytesPerSecond, downloadBytesPerSecond, originBytesPerSecond, originReads },
      admits,
      isBanned,
      trust,
      isExpelled: operator.isExpelled,
      listedHosts: operator.hosts.entries,
      savedSettings: [...operator.settings.all, ...operator.hosts.settings()],
      observe(stream) {
        downloads.observe(stream);
        observe(stream);
        growHeap();
      },
    },
    lifecycle,
  );
  const everySecond = () => {
    pressure.sample();
    return swarm.counters();
  };
  const rates = createRateRing(clock, everySecond, { seconds: RATE_SECONDS });
  lifecycle.onClose('traffic rates', () => rates.stop());

  const problems = openProblemReports(swarm.services);
  const known = createKnownHosts({ self, operator, swarm, network });
  const namesNow = known.hostNames;
  const memberReports = createMemberReports({ clock, trusts: trustsPeer });
  const ownStats = createMemberStats({
    clock,
    cache,
    cacheMaxBytes: config.cache.maxBytes,
    swarm,
    rates,
    downloads,
    operator: operator.summary,
  });
  swarm.handle({
    onReport: (report, query, from) => memberReports.answer(report, query, from),
    onBanned(peer, reason) {
      if (!operator.hosts.removed.has(peer)) operator.banned.add(peer, reason, namesNow().get(peer));
    },
  });
  const downloadSwarm: QuarrySwarm = {
    ...swarm,
    awaitSignature: (image, options) => downloads.awaitSeeder(image, () => swarm.awaitSignature(image, options)),
  };
  const { compute, cacheLoss, maxDescriptors } = disk;
  return {
    /** The dependencies of `openImageFile` and `findManifest`, shared by everything that fills or reads an image. */
    fileDeps: { clock, random, logger, cache, catalog, compute, cacheLoss, maxDescriptors, swarm, trust },
    /** The configured link speed, or else the one reported by the system. Undefined if unknown. */
    linkBytesPerSecond,
    swarm,
    /** The swarm for downloads that a client is waiting for. It reports their waits for a seeder to `downloads`. */
    downloadSwarm,
    network,
    /** Transfer rates over the last few seconds. */
    rates,
    /** This host's active and recent downloads. */
    downloads,
    dailyTotals,
    ownStats,
    memberReports,
    problems,
    reportingHosts: () => listReportingHosts(swarm, problems, namesNow()),
    metrics,
    /** Lets the heap grow for a few seconds. */
    growHeap,
    trust,
    /** Whether the peer is a seeder. */
    trustsPeer,
    peerOfKey: peerOfPublicKey,
    ...known,
    /** Returns null while this host is searching for a tracker. */
    trackerSummary: (): TrackerSummary | null => {
      const peer = swarm.tracker()?.peer;
      if (peer === undefined) return null;
      const isFallback = !trustsPeer(peer) && swarm.services.knownSeeders().length > 0;
      return { peer, host: namesNow().get(peer) ?? '', isFallback };
    },
  };
}
