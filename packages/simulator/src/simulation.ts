import type { ShelvedBytes, Storm } from '@quarry/scenario';
import type { TraceSink } from './trace.ts';

/**
 * Runs a storm to its end. Sometimes returns to the event loop, so that Ctrl-C works. Rejects with the signal's reason.
 */
export type Simulate = (storm: Storm, options: SimulationOptions) => Promise<SimulationResult>;

export interface SimulationOptions {
  readonly trace?: TraceSink | undefined;
  /** Called after every 2,000 events. */
  readonly onProgress?: ((virtualMs: number, finished: number) => void) | undefined;
  readonly signal?: AbortSignal | undefined;
}

export interface SimulationResult {
  /** The report without the figures that need a real clock. */
  readonly report: Omit<SimulationReport, 'realSeconds'>;
  /** In the order of the storm. */
  readonly unshelves: readonly SimulatedUnshelve[];
  readonly broken: readonly BrokenInvariant[];
  /** Chunks that left the image store again, by their way: `seeder`, `origin` or `direct`. */
  readonly regives: Readonly<Record<string, number>>;
  /** Undefined if no host unshelves an image that was shelved before the start. */
  readonly shelved: ShelvedBytes | undefined;
  /** Number of simulated events. */
  readonly events: number;
  /** Other counters, for people and for `--json`. */
  readonly notes: Readonly<Record<string, number | string>>;
}

export interface SimulatedUnshelve {
  readonly host: number;
  readonly image: number;
  readonly atMs: number;
  /** Whether the host is honest. Other hosts may ignore one that lies, so its duration does not count. */
  readonly isHonest: boolean;
  /** Undefined: it did not end. */
  readonly endedMs: number | undefined;
  /** Why it failed or did not end. */
  readonly why?: string | undefined;
}

export type InvariantName =
  | 'badChunkAccepted'
  | 'budgetExceeded'
  | 'tooManyReads'
  | 'linkExceeded'
  | 'tooManyCopies'
  | 'unfinished'
  | 'failed'
  | 'hung';

export interface BrokenInvariant {
  readonly atMs: number;
  readonly name: InvariantName;
  /** A sentence with the hosts, packs and numbers. */
  readonly message: string;
}

/**
 * The result of a simulation, as printed by `npm run simulate -- --json`. All times are virtual, except `realSeconds`.
 */
export interface SimulationReport {
  readonly scenario: string;
  readonly seed: number;
  readonly nodes: number;
  /** Number of finished unshelves. */
  readonly finished: number;
  /** Number of unshelves whose host survives, or that finished before it died. */
  readonly expectedToFinish: number;
  readonly makespanSeconds: number;
  readonly boundSeconds: number;
  readonly ratio: number;
  /** Durations of the unshelves. */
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
