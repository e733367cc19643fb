import { readdir, statfs } from 'node:fs/promises';
import { digestBackend } from '@quarry/content';
import type { PeerId, CacheUsage } from '@quarry/content';
import { openFileLimit } from '@quarry/runtime';
import type { Clock, Lifecycle, Logger } from '@quarry/runtime';
import type { StreamEvent } from '@quarry/tracker';
import type { HostOutage } from '../common/call-types.ts';
import { countDroppedLines } from '../common/daemon-output.ts';
import type { SwarmStats, SwarmRates } from '../common/swarm-stats.ts';
import { version } from '../version.ts';
import type { MetricTable } from './core-metrics.ts';
import { createMetrics } from './metrics.ts';
import type { Metrics } from './metrics.ts';

/** Creates the metrics registry. Process and disk statistics are read on each scrape. */
export function openMetrics(
  {
    directory,
    metricSpecs,
    logger,
    clock,
  }: { readonly clock: Clock; readonly directory: string; readonly metricSpecs: MetricTable; readonly logger: Logger },
  lifecycle: Lifecycle,
): { readonly metrics: Metrics; readonly observe: (stream: StreamEvent) => void } {
  const metrics = createMetrics(metricSpecs, (error) => logger.warn('cannot read a metric', { error }));
  const loop = createEventLoopMonitor({ clock });
  lifecycle.onClose('the event loop monitor', () => loop.close());
  metrics.onScrape(async () => {
    await setProcessMetrics(metrics);
    metrics.set('quarry_event_loop_lag_seconds', loop.worstLagMs() / 1000);
    metrics.set('quarry_time_seconds', clock.wallMs() / 1000);
  });
  metrics.onScrape(async () => {
    const { bavail, blocks, bsize } = await statfs(directory);
    metrics.set('quarry_cache_free_bytes', bavail * bsize);
    metrics.set('quarry_cache_filesystem_bytes', blocks * bsize);
  });
  const tally = createStreamTally();
  metrics.onScrape(() => tally.set(metrics));
  return { metrics, observe: (stream) => tally.observe(stream) };
}

const SAMPLE_MS = 1000;
const WINDOW_MS = 30_000;

/**
 * Measures event loop lag. While the loop is blocked, the daemon cannot read, send or respond, and peers may consider
 * it dead. Reading the value does not reset it, so there can be multiple readers. Samples are aligned to whole seconds,
 * like the console's rate samples, because every wakeup costs an idle node CPU time.
 */
export function createEventLoopMonitor({ clock }: { readonly clock: Clock }) {
  let worstMs = 0;
  let worstBeforeMs = 0;
  let windowEndsMs = clock.now() + WINDOW_MS;
  let cancel = (): void => {};
  const sample = (): void => {
    const dueMs = (Math.floor(clock.now() / SAMPLE_MS) + 1) * SAMPLE_MS;
    cancel = clock.after(dueMs - clock.now(), () => {
      const nowMs = clock.now();
      if (nowMs >= windowEndsMs) {
        // After a system suspend, the previous window is stale.
        worstBeforeMs = nowMs >= windowEndsMs + WINDOW_MS ? 0 : worstMs;
        worstMs = 0;
        windowEndsMs = nowMs + WINDOW_MS;
      }
      worstMs = Math.max(worstMs, nowMs - dueMs);
      sample();
    });
  };
  sample();
  return {
    /** The longest delay in the last 30 to 60 seconds. Delays shorter than `SAMPLE_MS` can go undetected. */
    worstLagMs: (): number => Math.max(worstMs, worstBeforeMs),
    close: (): void => cancel(),
  };
}

/** File descriptor counts are available only on Linux. */
async function setProcessMetrics(metrics: Metrics): Promise<void> {
  const { user, system } = process.cpuUsage();
  const { rss, heapUsed } = process.memoryUsage();
  metrics.set('process_cpu_seconds_total', (user + system) / 1e6);
  metrics.set('process_resident_memory_bytes', rss);
  metrics.set('process_start_time_seconds', performance.timeOrigin / 1000);
  metrics.set('quarry_log_lines_dropped_total', countDroppedLines());
  metrics.set('quarry_heap_used_bytes', heapUsed);
  metrics.set('quarry_event_loop_busy_seconds_total', performance.eventLoopUtilization().active / 1000);
  const open = await readdir('/proc/self/fd').catch(() => undefined); // not Linux, or out of descriptors
  if (open) metrics.set('process_open_fds', open.length - 1); // exclude the descriptor used by readdir
  const maxFds = openFileLimit();
  if (maxFds !== undefined) metrics.set('process_max_fds', maxFds);
}

/** Counts streams in plain variables, so that they do not force prom-client to load on a host that is never scraped. */
export function createStreamTally() {
  const counts = new Map<string, { readonly source: string; readonly outcome: string; count: number }>();
  let diskWaitMs = 0;
  return {
    observe({ source, outcome, writeMs }: StreamEvent): void {
      const known = counts.get(`${source} ${outcome}`) ?? { source, outcome, count: 0 };
      counts.set(`${source} ${outcome}`, known);
      known.count += 1;
      diskWaitMs += writeMs;
    },
    set(metrics: Pick<Metrics, 'set'>): void {
      for (const { count, ...labels } of counts.values()) metrics.set('quarry_received_streams_total', count, labels);
      metrics.set('quarry_disk_wait_seconds_total', diskWaitMs / 1000);
    },
  };
}

/** Copies the swarm, cache and network counters into the metrics. */
export function setStats(
  metrics: Metrics,
  now: {
    readonly peer: PeerId;
    readonly role: string;
    readonly zone: string;
    /** All hosts, including this one. */
    readonly members: readonly { readonly role: string }[];
    readonly bannedPeers: number;
    readonly usage: CacheUsage;
    readonly cacheMaxBytes: number;
    readonly swarm: SwarmStats;
    readonly rates: SwarmRates;
  },
): void {
  const { role, zone, members, usage, cacheMaxBytes, swarm, rates } = now;
  metrics.set('quarry_info', 1, { version, role, zone, digest: digestBackend.kind, node_version: process.version });
  metrics.set('quarry_cache_present_bytes', usage.presentBytes);
  metrics.set('quarry_cache_stored_bytes', usage.cachedBytes);
  metrics.set('quarry_cache_max_bytes', cacheMaxBytes);
  metrics.set('quarry_cache_packs', usage.packs);
  metrics.set('quarry_cache_pinned_packs', usage.pinnedPacks);
  metrics.set('quarry_cache_write_failures_total', swarm.writeFailures);
  metrics.set('quarry_members', members.length);
  metrics.set('quarry_seeders', members.filter((member) => member.role === 'seeder').length);
  metrics.set('quarry_banned_peers', now.bannedPeers);
  metrics.set('quarry_unavailable_segments', swarm.fetcher.unavailableSegments);
  metrics.set('quarry_rate_limit_bytes_per_second', rates.uploadBytesPerSecond, { direction: 'sending' });
  metrics.set('quarry_rate_limit_bytes_per_second', rates.downloadBytesPerSecond, { direction: 'receiving' });
  metrics.set('quarry_origin_budget_bytes_per_second', swarm.quota?.limit.bytesPerSecond ?? Infinity);
  metrics.set('quarry_origin_budget_reads', swarm.quota?.limit.reads ?? Infinity);
  metrics.set('quarry_origin_budget_used_bytes_total', swarm.quota?.takenBytes ?? 0);
  metrics.set('quarry_origin_wait_seconds_total', swarm.originWaitMs / 1000);
  metrics.set('quarry_origin_egress_bytes_total', swarm.originEgressBytes);
  if (role === 'seeder') metrics.set('quarry_seeder_drain_pending_segments', swarm.leaving?.unsafeSegments ?? 0);
  setTransfer(metrics, swarm.transfer);
  setTracker(metrics, swarm, swarm.tracker?.peer === now.peer);
}

export function setOutages(metrics: Metrics, outages: readonly HostOutage[]): void {
  metrics.clear('quarry_host_absent');
  metrics.clear('quarry_host_passthrough');
  for (const { host, kind } of outages) {
    if (kind === 'absent-node' || kind === 'absent-seeder') metrics.set('quarry_host_absent', 1, { host });
    else if (kind !== 'waiting') metrics.set('quarry_host_passthrough', 1, { host, reason: kind });
  }
}

function setTransfer(metrics: Metrics, transfer: SwarmStats['transfer']): void {
  metrics.set('quarry_bad_pieces_total', transfer.badPieces);
  metrics.set('quarry_streams', transfer.servedStreams, { direction: 'sending' });
  metrics.set('quarry_streams', transfer.receivedStreams, { direction: 'receiving' });
  for (const encoding of ['plain', 'zstd'] as const) {
    metrics.set('quarry_sent_bytes_total', transfer.sentByEncoding[encoding], { encoding });
    metrics.set('quarry_received_bytes_total', transfer.receivedByEncoding[encoding], { encoding });
  }
  metrics.set('quarry_sent_uncompressed_bytes_total', transfer.sentPlainBytes);
  metrics.set('quarry_received_uncompressed_bytes_total', transfer.receivedPlainBytes);
  for (const carrier of ['bulk', 'libp2p'] as const) {
    metrics.set('quarry_network_sent_bytes_total', transfer[carrier].sentBytes, { carrier });
    metrics.set('quarry_network_received_bytes_total', transfer[carrier].receivedBytes, { carrier });
  }
  metrics.set('quarry_bulk_connections', transfer.connections);
  metrics.set('quarry_bulk_fallbacks_total', transfer.fallbacks);
  metrics.set('quarry_bulk_refused_connections_total', transfer.refusedConnections);
  metrics.set('quarry_cross_zone_sent_bytes_total', transfer.crossZoneSentBytes);
  metrics.set('quarry_cross_zone_received_bytes_total', transfer.crossZoneReceivedBytes);
}

function setTracker(metrics: Metrics, { scheduler, granting }: SwarmStats, isTracker: boolean): void {
  metrics.set('quarry_is_tracker', Number(isTracker));
  metrics.set('quarry_tracker_streams', scheduler.streams);
  metrics.set('quarry_tracker_waiting_segments', scheduler.waitingSegments);
  metrics.set('quarry_tracker_suspended_hosts', scheduler.suspended.length);
  metrics.set('quarry_tracker_origin_streams_total', scheduler.originStreams);
  metrics.set('quarry_tracker_repeated_origin_streams_total', scheduler.repeatedOriginStreams);
  metrics.set('quarry_tracker_origin_reads', granting.reads);
  metrics.set('quarry_origin_budget_granting_ratio', isTracker ? granting.share : 0);
}
