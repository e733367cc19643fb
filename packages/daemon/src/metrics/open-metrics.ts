import { readdir, readFile, statfs } from 'node:fs/promises';
import { systemClock } from '@quarry/runtime';
import type { Clock, Lifecycle, Logger } from '@quarry/runtime';
import type { TransferObserver } from '@quarry/swarm';
import type { MetricTable } from './metric-spec.ts';
import { createMetrics } from './metrics.ts';
import type { Metrics } from './metrics.ts';
import { createTransferTally } from './transfer-tally.ts';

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
        // asleep with the machine, or stopped: an older window says nothing of now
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
    /** The worst of the last 30 to 60 seconds, as far as samples saw it: what blocks for less than `SAMPLE_MS` is seen sometimes. */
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
