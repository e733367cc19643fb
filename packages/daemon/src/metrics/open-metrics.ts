import { readdir, readFile, statfs } from 'node:fs/promises';
import { digestBackend } from '@quarry/content';
import type { SourceKind, StoreUsage } from '@quarry/content';
import { systemClock } from '@quarry/runtime';
import type { Clock, Lifecycle, Logger } from '@quarry/runtime';
import type { QuarrySwarm, RefusalReason, SwarmFigures, TransferEvent, TransferObserver } from '@quarry/swarm';
import type { NetworkView } from '../common/call-types.ts';
import { version } from '../version.ts';
import type { MetricTable } from './core-metrics.ts';
import { createMetrics } from './metrics.ts';
import type { Metrics } from './metrics.ts';

/** The registry of metrics. The figures of the process and the disk are read at each scrape. */
export function openMetrics(
  {
    directory,
    metricSpecs,
    logger,
  }: { readonly directory: string; readonly metricSpecs: MetricTable; readonly logger: Logger },
  lifecycle: Lifecycle,
): { readonly metrics: Metrics; readonly observe: TransferObserver } {
  const metrics = createMetrics(metricSpecs, (error) => logger.warn('a metric could not be read', { error }));
  const tally = createTransferTally();
  const loop = createLoopWatch({ clock: systemClock });
  lifecycle.onClose('the watch of the event loop', () => loop.close());
  metrics.onScrape(async () => {
    await setProcessMetrics(metrics);
    metrics.set('quarry_event_loop_lag_seconds', loop.worstLagMs() / 1000);
    metrics.set('quarry_time_seconds', systemClock.wallMs() / 1000);
  });
  metrics.onScrape(async () => {
    const { bavail, blocks, bsize } = await statfs(directory);
    metrics.set('quarry_store_free_bytes', bavail * bsize);
    metrics.set('quarry_store_filesystem_bytes', blocks * bsize);
  });
  metrics.onScrape(() => {
    for (const { source, reason, count } of tally.refusals())
      metrics.set('quarry_requests_refused_total', count, { source, reason });
    metrics.set('quarry_hedged_pieces_total', tally.hedgedPieces);
    metrics.set('quarry_origin_wait_seconds_total', tally.originWaitMs / 1000);
    metrics.set('quarry_disk_wait_seconds_total', tally.diskWaitMs / 1000);
  });
  return { metrics, observe: tally.observe };
}

const SAMPLE_MS = 1000;
const WINDOW_MS = 30_000;

/**
 * How late the event loop is: while it is, nothing is read, sent or answered, and peers may take the node for dead.
 * Can be read by several callers, because reading resets nothing. It runs at whole seconds, together with the console's
 * rates, since each wake-up costs an idle node CPU time.
 */
export function createLoopWatch({ clock }: { readonly clock: Clock }) {
  let [worstMs, worstBeforeMs] = [0, 0];
  let windowEndsMs = clock.now() + WINDOW_MS;
  let cancel = (): void => {};
  const sample = (): void => {
    const dueMs = (Math.floor(clock.now() / SAMPLE_MS) + 1) * SAMPLE_MS;
    cancel = clock.after(dueMs - clock.now(), () => {
      const nowMs = clock.now();
      if (nowMs >= windowEndsMs) {
        // After a suspend, the previous window is out of date.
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
    /** The longest delay in the last 30 to 60 seconds. Delays below `SAMPLE_MS` can be missed. */
    worstLagMs: (): number => Math.max(worstMs, worstBeforeMs),
    close: (): void => cancel(),
  };
}

/** File descriptors are only known on Linux. */
async function setProcessMetrics(metrics: Metrics): Promise<void> {
  const { user, system } = process.cpuUsage();
  const { rss, heapUsed } = process.memoryUsage();
  metrics.set('process_cpu_seconds_total', (user + system) / 1e6);
  metrics.set('process_resident_memory_bytes', rss);
  metrics.set('process_start_time_seconds', performance.timeOrigin / 1000);
  metrics.set('quarry_heap_used_bytes', heapUsed);
  metrics.set('quarry_event_loop_busy_seconds_total', performance.eventLoopUtilization().active / 1000);
  const open = await readdir('/proc/self/fd').catch(() => undefined);
  if (open) metrics.set('process_open_fds', open.length - 1); // without the directory that is being read
  const maxFds = openFileLimit(await readFile('/proc/self/limits', 'utf8').catch(() => ''));
  if (maxFds !== undefined) metrics.set('process_max_fds', maxFds);
}

/** The soft limit in the text of /proc/<pid>/limits. */
export function openFileLimit(text: string): number | undefined {
  const [, soft] = /^Max open files\s+(\d+|unlimited)\s/m.exec(text) ?? [];
  if (soft === undefined) return undefined;
  return soft === 'unlimited' ? Infinity : Number(soft);
}

/** Counts refusals and waits in plain numbers, because a call of prom-client for each piece is too slow. */
export function createTransferTally() {
  const refused = new Map<SourceKind, Map<RefusalReason, number>>();
  const tally = {
    hedgedPieces: 0,
    originWaitMs: 0,
    diskWaitMs: 0,
    observe: (event: TransferEvent): void => {
      if (event.kind === 'refused') {
        const reasons = refused.get(event.source) ?? new Map<RefusalReason, number>();
        refused.set(event.source, reasons);
        reasons.set(event.reason, (reasons.get(event.reason) ?? 0) + 1);
      } else if (event.kind === 'received') {
        if (event.isHedge) tally.hedgedPieces += 1;
        if (event.source === 'origin') tally.originWaitMs += event.waitedMs;
        tally.diskWaitMs += event.presentAtMs - event.verifiedAtMs;
      }
    },
    refusals: () =>
      [...refused].flatMap(([source, reasons]) => [...reasons].map(([reason, count]) => ({ source, reason, count }))),
  };
  return tally;
}

/** Copies the counters of the swarm, the store and the network into the metrics. */
export function setFigures(
  metrics: Metrics,
  now: {
    readonly role: string;
    readonly zone: string;
    readonly seeders: number;
    readonly usage: StoreUsage;
    readonly storeMaxBytes: number;
    readonly swarm: SwarmFigures;
    readonly rates: ReturnType<QuarrySwarm['rates']>;
    readonly network: NetworkView;
  },
): void {
  const { role, zone, seeders, usage, storeMaxBytes, swarm, rates, network } = now;
  metrics.set('quarry_info', 1, { version, role, zone, digest: digestBackend.kind, node_version: process.version });
  metrics.set('quarry_store_present_bytes', usage.presentBytes);
  metrics.set('quarry_store_stored_bytes', usage.storedBytes);
  metrics.set('quarry_store_max_bytes', storeMaxBytes);
  metrics.set('quarry_store_packs', usage.packs);
  metrics.set('quarry_store_pinned_packs', usage.pinnedPacks);
  metrics.set('quarry_members', swarm.members);
  metrics.set('quarry_peers', swarm.peers);
  metrics.set('quarry_seeders', seeders);
  metrics.set('quarry_banned_peers', swarm.bannedPeers);
  metrics.set('quarry_bad_pieces_total', swarm.badPieces);
  metrics.set('quarry_duplicate_bytes_total', swarm.duplicateBytes);
  metrics.set('quarry_fetches_active', swarm.scheduler.fetches);
  metrics.set('quarry_unmet_pieces', swarm.scheduler.unmetPieces);
  metrics.set('quarry_serving_requests', swarm.serving.now, { state: 'serving' });
  metrics.set('quarry_serving_requests', swarm.serving.queued, { state: 'queued' });
  for (const encoding of ['plain', 'zstd'] as const) {
    metrics.set('quarry_sent_bytes_total', swarm.sentByEncoding[encoding], { encoding });
    metrics.set('quarry_received_bytes_total', swarm.receivedByEncoding[encoding], { encoding });
  }
  metrics.set('quarry_sent_plain_bytes_total', swarm.sentPlainBytes);
  const { peer, seeder } = swarm.receivedBySource;
  metrics.set('quarry_received_plain_bytes_total', peer + seeder);
  for (const direction of ['sending', 'receiving'] as const)
    metrics.set('quarry_transfer_memory_bytes', swarm.memory[direction].takenBytes, { direction });
  const rateOf = { sending: rates.uploadBytesPerSecond, receiving: rates.downloadBytesPerSecond };
  for (const [direction, rate] of Object.entries(rateOf))
    metrics.set('quarry_rate_limit_bytes_per_second', rate, { direction });
  for (const carrier of ['bulk', 'libp2p'] as const) {
    metrics.set('quarry_network_sent_bytes_total', network[carrier].sentBytes, { carrier });
    metrics.set('quarry_network_received_bytes_total', network[carrier].receivedBytes, { carrier });
  }
  metrics.set('quarry_bulk_connections', network.bulkConnections);
  metrics.set('quarry_bulk_fallbacks_total', network.bulkFallbacks);
  metrics.set('quarry_bulk_refused_connections_total', network.bulkRefused);
  const { originBudget } = swarm;
  metrics.set('quarry_origin_budget_bytes_per_second', originBudget?.budget.bytesPerSecond ?? Infinity);
  metrics.set('quarry_origin_budget_reads', originBudget?.budget.reads ?? Infinity);
  metrics.set('quarry_origin_lease_bytes_per_second', originBudget?.allowance.bytesPerSecond ?? Infinity);
  metrics.set('quarry_origin_lease_reads', originBudget?.allowance.reads ?? Infinity);
  metrics.set('quarry_origin_leases_granted', originBudget?.granting.leases ?? 0);
  metrics.set('quarry_origin_budget_lent_ratio', originBudget?.granting.lentPart ?? 0);
  metrics.set('quarry_origin_budget_taken_bytes_total', originBudget?.takenBytes ?? 0);
  metrics.set('quarry_origin_egress_bytes_total', swarm.originEgressBytes);
  setSeeding(metrics, swarm);
  metrics.set('quarry_cross_zone_sent_bytes_total', swarm.crossZoneSentBytes);
  metrics.set('quarry_cross_zone_received_bytes_total', swarm.crossZoneReceivedBytes);
}

function setSeeding(metrics: Metrics, { seeding, leaving }: SwarmFigures): void {
  if (!seeding) return;
  metrics.set('quarry_seeder_asks', seeding.serving, { state: 'serving' });
  metrics.set('quarry_seeder_asks', seeding.waiting, { state: 'waiting' });
  metrics.set('quarry_seeder_slots', seeding.slots);
  metrics.set('quarry_seeder_gives_total', seeding.gives);
  for (const [reason, count] of Object.entries(seeding.regives))
    metrics.set('quarry_seeder_regives_total', count, { reason });
  metrics.set('quarry_seeder_leaving_unsafe_pieces', leaving?.unsafePieces ?? 0);
}
