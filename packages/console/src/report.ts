/** The report of a storm: one HTML file with the components of the console's first page. */
import type { HostProgress, Savings, OriginTraffic } from '@quarry/summaries';

export interface LoadTestReport {
  readonly title: string;
  readonly about: string;
  readonly quarry: StormOutcome;
  /** The same storm without Quarry. Null: it was not played. */
  readonly alone: (StormOutcome & { readonly sentBytes: readonly number[] }) | null;
  /** The first sample begins at the start of the storm, also in `alone.sentBytes`. */
  readonly store: OriginTraffic;
  /** Null: unknown. */
  readonly saved: Savings | null;
  /** The hosts at some times since the start. The last frame is the end of the storm. */
  readonly frames: readonly { readonly atMs: number; readonly hosts: readonly HostProgress[] }[];
  readonly problems: readonly Problem[];
  /** The result as the command printed it. */
  readonly text: string;
}

export interface StormOutcome {
  readonly durationMs: number;
  /** Bytes that left the store. */
  readonly storeBytes: number;
  readonly unshelves: number;
  readonly finished: number;
  readonly wrongBytes: number;
}

/** One item under "Needs attention". */
export interface Problem {
  readonly level: 'warning' | 'error';
  readonly text: string;
}
