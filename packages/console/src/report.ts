/**
 * The data for the report of a load test or a simulation, a single HTML file that reuses the components of the
 * console's Overview page.
 */
import type { HostProgress, Savings, OriginTraffic } from '@quarry/summaries';

export interface LoadTestReport {
  readonly title: string;
  readonly about: string;
  /** Set only for a simulation, which knows its bottlenecks but has no real disks to verify. */
  readonly simulated?: {
    readonly bottleneck: string;
    readonly baselineBottleneck: string;
    readonly isStoreBottleneck: boolean;
  };
  readonly quarry: LoadTestOutcome;
  /** The result of the same load test without Quarry, or null if that was not run. */
  readonly baseline: (LoadTestOutcome & { readonly sentBytes: readonly number[] }) | null;
  /** The first sample starts when the load test starts. The same applies to `baseline.sentBytes`. */
  readonly store: OriginTraffic;
  /** Null if the savings are unknown. */
  readonly saved: Savings | null;
  /** Each host's progress at several points in time since the start. The last frame is the end of the load test. */
  readonly frames: readonly { readonly atMs: number; readonly hosts: readonly HostProgress[] }[];
  readonly problems: readonly Problem[];
  /** The text output of the load test command. */
  readonly text: string;
}

export interface LoadTestOutcome {
  readonly durationMs: number;
  /** Bytes read from the Glance store. */
  readonly storeBytes: number;
  readonly unshelves: number;
  readonly finished: number;
  readonly wrongBytes: number;
}

/** One item in the "Needs attention" list. */
export interface Problem {
  readonly level: 'warning' | 'error';
  readonly text: string;
}

/** Maximum number of samples per series in the store throughput chart. */
const MAX_SAMPLES = 180;

/** Returns the interval between the chart's samples, in whole seconds converted to milliseconds. */
export function sampleIntervalMs(durationMs: number): number {
  return 1000 * Math.max(1, Math.ceil(durationMs / 1000 / MAX_SAMPLES));
}

/**
 * Converts cumulative byte counts to the bytes transferred in each full interval since the start of the storm,
 * interpolating linearly between points.
 */
export function resample(
  points: readonly { readonly atMs: number; readonly bytes: number }[],
  everyMs: number,
): readonly number[] {
  const countAt = (ms: number): number => {
    const index = points.findIndex(({ atMs }) => atMs >= ms);
    const from = points[index - 1] ?? { atMs: 0, bytes: 0 };
    const to = points[index] ?? from;
    return from.bytes + ((to.bytes - from.bytes) * (ms - from.atMs)) / Math.max(1, to.atMs - from.atMs);
  };
  return Array.from({ length: Math.floor((points.at(-1)?.atMs ?? 0) / everyMs) }, (_, index) =>
    Math.max(0, Math.round(countAt((index + 1) * everyMs) - countAt(index * everyMs))),
  );
}
