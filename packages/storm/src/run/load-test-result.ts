import type { ShelvedBytes } from '@quarry/scenario';
import type { Bottleneck } from '@quarry/summaries';
import type { HostSources } from '../download-method.ts';

/** The results of `npm run storm`, as printed by `--json`. The output may contain additional fields. */
export interface LoadTestResult {
  readonly scenario: string;
  readonly about: string;
  /** Describes the workload: the unshelves, the image files and the hosts' initial data. */
  readonly played: readonly string[];
  /** Uncompressed bytes that must be read from the origin at least once. */
  readonly uniqueBytes: number;
  /** Undefined if no host shelved an image before the storm. */
  readonly shelved?: ShelvedBytes | undefined;
  readonly seed: number;
  readonly hosts: number;
  readonly linkBytesPerSecond: number;
  readonly originBytesPerSecond: number;
  readonly imageBytes: { readonly count: number; readonly smallest: number; readonly largest: number };
  /** T*, the lower bound on completion time, for Quarry. */
  readonly boundSeconds: number;
  /** The constraint that determines T*, such as the origin's link. */
  readonly boundBy: string;
  /** The simulator's results for the same scenario. */
  readonly simulated: LoadTestStats;
  readonly contestants: readonly (MethodResult | SkippedMethod)[];
}

export interface LoadTestStats {
  /** Time until the last unshelve completed. */
  readonly makespanSeconds: number;
  readonly p50Seconds: number;
  readonly p99Seconds: number;
  /** Image data that hosts and seeders read from Glance during the storm. */
  readonly storeBytes: number;
  /** Payload bytes that Glance and the seeders sent to hosts during the storm, including protocol messages. */
  readonly originBytes: number;
}

export interface SkippedMethod {
  readonly name: string;
  readonly whyNot: string;
}

export interface MethodResult extends LoadTestStats {
  readonly name: string;
  /** One-line description of the programs and settings used. */
  readonly about: string;
  /** With `--runs`, the makespan of each run, in the order in which they ran. The other fields describe one run. */
  readonly runSeconds?: readonly number[];
  readonly finished: number;
  readonly expectedToFinish: number;
  /** Number of finished unshelves without any corrupt bytes. */
  readonly right: number;
  /**
   * The lower bound on completion time (T*) for this download method. It is lower than Quarry's if the method is not
   * subject to the origin rate limit.
   */
  readonly boundSeconds: number;
  /**
   * Makespan divided by its lower bound T*. Infinity (null in JSON) if an unshelve that the bound covers did not
   * finish.
   */
  readonly ratio: number;
  /**
   * Bytes read from the Glance store over the whole cycle, including the shelves. Data served from a seeder's cache is
   * not counted.
   */
  readonly dayStoreBytes: number;
  /** What `originBytes` would be without compression. */
  readonly originPlainBytes: number;
  /** Read amplification: `originPlainBytes` divided by the unique bytes. */
  readonly originAmplification: number;
  readonly wrongBytes: number;
  /** CPU time of the processes that the load test started, per GB (1e9 bytes) of image data. */
  readonly cpuSecondsPerGb: number;
  /** Peak memory of a host: the sum of its processes' peaks, counting the program's pages once. */
  readonly peakRssMiB: number;
  /** Idle CPU time of the whole machine. Below 15%, the bottleneck was the machine rather than the network. */
  readonly cpuIdlePercent: number;
  readonly unshelves: readonly UnshelveResult[];
  /** Unshelves that did not finish. */
  readonly failures: readonly { readonly host: number; readonly failure: string; readonly isExpected: boolean }[];
  /** Bytes by source, summed over all hosts, if known. */
  readonly sources?: HostSources | undefined;
  /** Explains why the slowest hosts took as long as they did, slowest first. Each entry is one or more sentences. */
  readonly explanation: readonly string[];
  /** Other remarks, such as faults that could not be injected. */
  readonly notes: readonly string[];
}

/** One host's download of one image. Host and image names are stable across runs of a scenario. */
export interface UnshelveResult {
  readonly host: string;
  readonly image: string;
  /** Relative to the start of the storm. */
  readonly startedSeconds: number;
  /** Duration, or undefined if the unshelve did not finish. */
  readonly seconds: number | undefined;
  /** The dominant cause of the duration, if known. */
  readonly cause: string | undefined;
  readonly bottleneck?: Bottleneck | undefined;
}

/** Returns the run with the median makespan. A corrupt or failed run is returned instead, so that it is reported. */
export function summarizeRuns(runs: readonly MethodResult[]): MethodResult {
  const sorted = runs.toSorted((a, b) => a.makespanSeconds - b.makespanSeconds);
  const corrupt = runs.find(({ wrongBytes }) => wrongBytes > 0);
  const failed = runs.find(({ failures }) => failures.some(({ isExpected }) => isExpected));
  const shown = corrupt ?? failed ?? (sorted[sorted.length >> 1] as MethodResult);
  return runs.length > 1 ? { ...shown, runSeconds: runs.map(({ makespanSeconds }) => makespanSeconds) } : shown;
}

/**
 * Whether the load test passed: Quarry finished every unshelve that was expected to finish, and no download method
 * delivered corrupt data.
 */
export function isGood({ contestants }: LoadTestResult): boolean {
  const ran = contestants.filter((each) => 'finished' in each);
  const quarry = ran.find(({ name }) => name === 'quarry');
  return (
    quarry?.failures.every(({ isExpected }) => !isExpected) === true && ran.every(({ wrongBytes }) => wrongBytes === 0)
  );
}
