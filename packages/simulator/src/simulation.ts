import type { ShelvedBytes, Storm } from '@quarry/scenario';
import type { TraceSink } from './trace.ts';

/**
 * Simulates a scenario to completion, yielding to the event loop periodically so that Ctrl-C works. If the signal
 * aborts, rejects with its reason.
 */
export type Simulate = (storm: Storm, options: SimulationOptions) => Promise<SimulationResult>;

export interface SimulationOptions {
  readonly trace?: TraceSink | undefined;
  /** Called after every 2,000 events. */
  readonly onProgress?: ((virtualMs: number, finished: number) => void) | undefined;
  readonly signal?: AbortSignal | undefined;
}

/** What an operator observes in a storm, with or without Quarry. */
export interface Outcome {
  /** Time until the last instance is running. */
  readonly completionMs: number;
  /** Image data that hosts and seeders read from Glance. */
  readonly storeBytes: number;
  /** `storeBytes` so far, at regular intervals. */
  readonly storeTimeline: readonly { readonly atMs: number; readonly bytes: number }[];
  readonly bottleneck: Bottleneck;
}

export type Resource =
  | 'storeLink'
  | 'storeLimit'
  | 'seederLink'
  | 'seederCpu'
  | 'hostCpu'
  | 'hostDisk'
  | 'hostDiskRead'
  | 'hostLink'
  | 'zoneLink'
  | 'nova'
  | 'arrivals';

/** The resource that was busy for the longest time. */
export interface Bottleneck {
  readonly resource: Resource;
  /** The share of the completion time for which it was busy, from 0 to 1. For hosts and zones, the busiest one counts. */
  readonly fraction: number;
}

export interface SimulationResult {
  readonly outcome: Outcome;
  /** For each host, the image data that it received, by source. */
  readonly receivedBytes: readonly Readonly<Record<'peer' | 'seeder' | 'origin', number>>[];
  /** The report, without the wall-clock time. */
  readonly report: Omit<SimulationReport, 'realSeconds'>;
  /** In the same order as `Storm.unshelves`. */
  readonly unshelves: readonly SimulatedUnshelve[];
  readonly broken: readonly BrokenInvariant[];
  /**
   * Number of chunks read from the Glance store more than once, by how they were read: through a seeder (`seeder`), in
   * a tracker-assigned read (`origin`), or in a direct download (`direct`).
   */
  readonly rereadChunks: Readonly<Record<string, number>>;
  /** Undefined if no host unshelves an image that was shelved before the start. */
  readonly shelved: ShelvedBytes | undefined;
  /** Number of simulated events. */
  readonly events: number;
  /** Additional counters, included in both the text and the JSON report. */
  readonly notes: Readonly<Record<string, number | string>>;
}

export interface SimulatedUnshelve {
  readonly host: number;
  readonly image: number;
  readonly atMs: number;
  /**
   * False if the host is malicious. Peers may ignore such a host, so its unshelve is excluded from the timing results.
   */
  readonly isHonest: boolean;
  /** When the download ended. Undefined if it neither finished nor failed. */
  readonly endedMs: number | undefined;
  /** When the instance started running. Undefined if it never did. */
  readonly runningMs?: number | undefined;
  /** The reason that the unshelve failed or did not finish. */
  readonly why?: string | undefined;
}

export type InvariantName =
  | 'badChunkAccepted'
  | 'budgetExceeded'
  | 'tooManyReads'
  | 'linkExceeded'
  | 'amplificationExceeded'
  | 'unfinished'
  | 'failed'
  | 'hung';

export interface BrokenInvariant {
  readonly atMs: number;
  readonly name: InvariantName;
  /** Describes the violation, including the hosts, packs and values involved. */
  readonly message: string;
}

/**
 * The scheduler's statistics, as printed by `npm run simulate -- --json`. All times are virtual, except `realSeconds`.
 */
export interface SimulationReport {
  readonly scenario: string;
  readonly seed: number;
  readonly hosts: number;
  /** Number of finished unshelves. */
  readonly finished: number;
  /** Number of unshelves that were required to finish, plus any others that did finish. */
  readonly expectedToFinish: number;
  readonly makespanSeconds: number;
  readonly boundSeconds: number;
  readonly ratio: number;
  /** Percentiles of the unshelve durations. */
  readonly p50Seconds: number;
  readonly p99Seconds: number;
  readonly originBytes: number;
  readonly uniqueBytes: number;
  readonly originAmplification: number;
  readonly duplicateBytes: number;
  readonly crossZoneBytes: number;
  readonly badChunksAccepted: number;
  readonly invariantsBroken: number;
  readonly realSeconds: number;
}
