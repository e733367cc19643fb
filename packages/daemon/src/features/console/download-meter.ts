/** Aggregates this host's downloads for the console's overview page. */
import { isSuccess, receivedOf, sumSources, totalOf, type BytesBySource } from '@quarry/content';
import { isDelivery, isFailure } from '@quarry/download/history';
import type { HistoryEntry, DownloadTable } from '@quarry/download/history';
import { coveredMs, mergePeriods, sumBy, type Clock, type Period } from '@quarry/runtime';
import type { RunningSummary } from '@quarry/summaries';
import { STORM_GAP_MS } from './report-messages.ts';
import type { Progress, Traffic } from './report-messages.ts';

interface MeterDeps {
  readonly clock: Clock;
  readonly downloads: Pick<DownloadTable, 'running' | 'causeSince' | 'onEnded'>;
  /** Totals since startup: the bytes read from the Glance store, and this host's `OriginTraffic.sentBytes`. */
  readonly originBytes: () => { readonly storeBytes: number; readonly sentBytes: number };
  /** Called with the increase in `storeBytes` since the previous sample. */
  readonly onStoreBytes: (bytes: number) => void;
}

export interface DownloadMeter {
  /** Returns the traffic since the previous call. Must be called once per second. */
  sample(): readonly Traffic[];
  /** Returns the progress as of the latest sample, or undefined before the first download. */
  progress(): Progress | undefined;
}

/** A finished download. `endedMs` is a `Clock.now` timestamp. */
type Ended = HistoryEntry & Pick<Progress, 'cause' | 'bottleneck'> & { readonly endedMs: number };

/** The downloads since the last long idle period. */
interface Burst extends Pick<Progress, 'running' | 'done' | 'failed' | 'cause' | 'bottleneck'> {
  readonly beganMs: number;
  readonly endedMs: number;
  readonly endedBytes: BytesBySource;
  /** The latest periods in which a download was running, and the total length of the earlier ones. */
  readonly periods: readonly Period[];
  readonly earlierMs: number;
  /**
   * Duration of the download from which `cause` was taken, or Infinity if it failed. The download with the highest
   * weight provides the cause.
   */
  readonly causeWeight: number;
}

/** Bounds the memory of a burst that never ends. */
const MAX_PERIODS = 256;
const CAUSE_EVERY_MS = 5000;
/** Weight of the latest sample in the rate's moving average. */
const SMOOTHING = 0.3;

export function createDownloadMeter({ clock, downloads, originBytes, onStoreBytes }: MeterDeps): DownloadMeter {
  let last = { ...originBytes(), atMs: clock.now() };
  let running: readonly RunningSummary[] = [];
  let burst: Burst | undefined;
  let bytesPerMs = 0;
  let explainedAtMs = -Infinity;
  const unsampled: Ended[] = [];
  downloads.onEnded((entry, { summary: { cause, bottleneck } }) =>
    unsampled.push({ ...entry, cause, bottleneck, endedMs: clock.now() }),
  );

  const bytesOf = ({ endedBytes }: Burst): BytesBySource =>
    sumSources([endedBytes, ...running.map(({ bytesBySource }) => bytesBySource)]);
  const updateBurst = (ended: readonly Ended[]): void => {
    if (running.length + ended.length === 0) {
      // A wait for a seeder can end without a finished download.
      burst &&= { ...burst, running: 0 };
      return;
    }
    const nowMs = clock.now();
    const periods = [
      ...running.map(({ beganAtMs }) => ({ fromMs: nowMs - Math.max(0, clock.wallMs() - beganAtMs), toMs: nowMs })),
      ...ended.map(({ endedMs, durationMs }) => ({ fromMs: endedMs - durationMs, toMs: endedMs })),
    ];
    const beganMs = Math.min(...periods.map(({ fromMs }) => fromMs));
    const endedMs = running.length > 0 ? nowMs : (ended.at(-1)?.endedMs ?? nowMs);
    burst = continued(burst, { beganMs, endedMs, periods, running: running.length }, ended);
    if (running.length === 0 || burst.failed > 0 || nowMs - explainedAtMs < CAUSE_EVERY_MS) return;
    const main = downloads.causeSince(beganMs, bytesOf(burst));
    if (!main) return;
    burst = { ...burst, ...main, causeWeight: nowMs - beganMs };
    explainedAtMs = nowMs;
  };
  return {
    sample() {
      const before = last;
      last = { ...originBytes(), atMs: clock.now() };
      const grown = (name: keyof typeof last): number => Math.max(0, last[name] - before[name]);
      const ended = unsampled.splice(0);
      const sampled = new Map(running.map(({ fetch, bytesBySource }) => [fetch, receivedOf(bytesBySource)]));
      const newBytesOf = (some: readonly (RunningSummary | Ended)[], measure = totalOf): number =>
        sumBy(some, ({ fetch, bytesBySource }) => Math.max(0, measure(bytesBySource) - (sampled.get(fetch) ?? 0)));
      running = downloads.running();

      const rate = newBytesOf([...running, ...ended], receivedOf) / Math.max(1, grown('atMs'));
      bytesPerMs = burst?.running ? bytesPerMs + SMOOTHING * (rate - bytesPerMs) : rate;
      updateBurst(ended);

      const sentBytes = grown('sentBytes');
      if (grown('storeBytes') > 0) onStoreBytes(grown('storeBytes'));
      // Bytes from the local cache are counted when their download finishes, and are spread over its duration.
      const deliveries = ended.filter(isDelivery);
      const longestMs = Math.max(0, ...deliveries.map(({ durationMs }) => durationMs));
      const traffic = [
        { ms: grown('atMs'), sentBytes, deliveredBytes: newBytesOf(running.filter(isDelivery), receivedOf) },
        { ms: longestMs, sentBytes: 0, deliveredBytes: newBytesOf(deliveries) },
      ];
      return traffic.filter((one) => one.sentBytes + one.deliveredBytes > 0);
    },
    progress() {
      if (!burst) return undefined;
      const { done, failed, cause, bottleneck, beganMs, endedMs } = burst;
      const bytesBySource = bytesOf(burst);
      const missingBytes = sumBy(running, ({ totalBytes, doneBytes }) => Math.max(0, (totalBytes ?? 0) - doneBytes));
      const elapsedMs = burst.earlierMs + coveredMs(burst.periods);
      const averagePerMs = receivedOf(bytesBySource) / Math.max(1, elapsedMs);
      return {
        running: running.length,
        waiting: running.filter(({ isAwaitingSeeder }) => isAwaitingSeeder).length,
        done,
        failed,
        cause,
        bottleneck,
        bytesBySource,
        totalBytes: totalOf(bytesBySource) + missingBytes,
        elapsedMs,
        gapsMs: Math.max(0, endedMs - beganMs - elapsedMs),
        idleMs: clock.now() - endedMs,
        etaMs: running.length === 0 ? 0 : estimateMs(missingBytes, bytesPerMs, averagePerMs),
      };
    },
  };
}

/**
 * Estimates the remaining time, or returns null if the host has stalled or no bytes are known to be missing. The
 * estimate never uses less than the average rate, so that a pause between two segments does not add hours to it.
 */
function estimateMs(missingBytes: number, bytesPerMs: number, averagePerMs: number): number | null {
  if (missingBytes === 0 || bytesPerMs < 1) return null;
  return missingBytes / Math.max(bytesPerMs, averagePerMs);
}

/** Adds a sample to the current burst, or starts a new burst after a long idle period. */
function continued(
  before: Burst | undefined,
  { beganMs, endedMs, periods, running }: Pick<Burst, 'beganMs' | 'endedMs' | 'periods' | 'running'>,
  ended: readonly Ended[],
): Burst {
  const earlier = before && (before.running > 0 || beganMs - before.endedMs < STORM_GAP_MS) ? before : undefined;
  let heaviest = {
    cause: earlier?.cause ?? '',
    bottleneck: earlier?.bottleneck,
    causeWeight: earlier?.causeWeight ?? 0,
  };
  for (const download of ended) {
    const causeWeight = isFailure(download) ? Infinity : download.durationMs;
    if (causeWeight >= heaviest.causeWeight)
      heaviest = { cause: download.cause, bottleneck: download.bottleneck, causeWeight };
  }
  const merged = mergePeriods([...(earlier?.periods ?? []), ...periods]);
  return {
    ...heaviest,
    periods: merged.slice(-MAX_PERIODS),
    earlierMs: (earlier?.earlierMs ?? 0) + coveredMs(merged.slice(0, -MAX_PERIODS)),
    beganMs: Math.min(beganMs, earlier?.beganMs ?? beganMs),
    endedMs,
    running,
    done: (earlier?.done ?? 0) + ended.filter(isSuccess).length,
    failed: (earlier?.failed ?? 0) + ended.filter(isFailure).length,
    endedBytes: sumSources([...(earlier ? [earlier.endedBytes] : []), ...ended.map((one) => one.bytesBySource)]),
  };
}
