/** Wires up this host's reporter and the table in which the tracker stores the reports of all hosts. */
import { join } from 'node:path';
import { notableDownloads, toStoredDays } from '@quarry/download/history';
import { readSaved } from '@quarry/runtime';
import type { Lifecycle } from '@quarry/runtime';
import { createSaver } from '../../common/state-file.ts';
import type { Cluster } from '../../node/open-cluster.ts';
import type { Base } from '../../node/base.ts';
import type { Disk } from '../../node/open-disk.ts';
import { createDownloadMeter } from './download-meter.ts';
import { MAX_ENDED } from './report-messages.ts';
import { createReportTable, parseSavedHosts } from './report-table.ts';
import type { ReportTable } from './report-table.ts';
import { startReporter } from './reporter.ts';
import { serveReports } from './serve-reports.ts';

/**
 * Whether this daemon can show cluster-wide statistics: it is a seeder, or has no seeder configured. A node acting as
 * fallback tracker does not know how much the seeders have sent, so its totals would be incorrect.
 */
export function mayShowCluster({ role, config }: Base): boolean {
  return role === 'seeder' || config.network.bootstrap.length === 0;
}

export async function openReports(
  { base, disk, cluster }: { readonly base: Base; readonly disk: Disk; readonly cluster: Cluster },
  lifecycle: Lifecycle,
): Promise<ReportTable> {
  const { clock, logger, config } = base;
  const { self } = disk;
  const { swarm, downloads, dailyTotals } = cluster;
  const path = join(config.node.dataDirectory, 'cluster-totals.json');
  const saved = await readSaved(path, parseSavedHosts, (details) =>
    logger.warn('lost the saved totals of offline hosts', details),
  );
  const table = createReportTable(clock, saved ?? []);
  const content = (): unknown => table.saved().map((host) => ({ ...host, days: toStoredDays(host.days) }));
  const save = createSaver(base, lifecycle, { path, what: 'cluster totals', content });
  const { days } = dailyTotals;
  const reportTotals = mayShowCluster(base)
    ? serveReports(swarm.services.tracker, { table, ownDays: days, onChange: save })
    : undefined;

  // Without Glance, the images are on the seeder's own disk, so what the seeder sends is the store's traffic.
  const hasLocalOrigin = self.role === 'seeder' && config.origin.kind !== 'glance';
  const meter = createDownloadMeter({
    clock,
    downloads,
    originBytes() {
      const { sentBytes, originEgressBytes } = swarm.counters();
      if (hasLocalOrigin) return { storeBytes: sentBytes, sentBytes };
      return { storeBytes: swarm.originBytes(), sentBytes: originEgressBytes };
    },
    onStoreBytes: dailyTotals.addSent,
  });
  let endedCount = 0;
  downloads.onEnded(() => void (endedCount += 1));
  let wasTracker: boolean | undefined;
  const stop = startReporter({
    clock,
    logger,
    client: swarm.services.client,
    endedCount: () => endedCount,
    meter,
    days,
    onTracker(host, totals) {
      table.note(host, totals);
      save();
    },
    onDeparted(hosts) {
      hosts.forEach((host) => table.adopt(host));
      save();
    },
    state() {
      const { version: _, atMs: __, ...stats } = cluster.ownStats();
      const linkBytesPerSecond = cluster.linkBytesPerSecond ?? 0;
      return { stats, linkBytesPerSecond, transfers: cluster.downloads.running() };
    },
    ended: () => notableDownloads(downloads.recent(), MAX_ENDED),
    onReport(report) {
      const tracker = swarm.tracker()?.peer;
      const isTracker = tracker === undefined ? wasTracker : tracker === self.peer;
      // Reset the series when the tracker role changes, so that a chart never mixes cluster-wide and single-host
      // traffic.
      if (reportTotals && wasTracker !== undefined && isTracker !== wasTracker) table.restartTraffic();
      wasTracker = isTracker;
      table.handle(self, report);
      if (report.days.length > 0) reportTotals?.();
    },
  });
  lifecycle.onClose('tracker reports', stop);
  return table;
}
