/** The data for a load test report, a single HTML file that reuses the components of the console's Overview page. */
import type { HostProgress, Savings, OriginTraffic } from '@quarry/summaries';

export interface LoadTestReport {
  readonly title: string;
  readonly about: string;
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
