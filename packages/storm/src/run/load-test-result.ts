import type { ShelvedBytes } from '@quarry/scenario';
import type { Bottleneck } from '@quarry/summaries';
import type { HostSources } from '../contestant.ts';

/** The result of `npm run storm`, as `--json` prints it. There may be more fields. */
export interface LoadTestResult {
  readonly scenario: string;
  readonly about: string;
  /** What was played: the work, the files, and the data on the hosts at the start. */
  readonly played: readonly string[];
  /** Plain bytes that have to leave the origin once. */
  readonly uniqueBytes: number;
  /** Undefined if no host has shelved an image before the start. */
  readonly shelved?: ShelvedBytes | undefined;
  readonly seed: number;
  readonly hosts: number;
  readonly linkBytesPerSecond: number;
  readonly originBytesPerSecond: number;
  readonly imageBytes: { readonly count: number; readonly smallest: number; readonly largest: number };
  /** T* of Quarry. */
  readonly boundSeconds: number;
  /** What determines T*, such as `the origin’s link`. */
  readonly boundBy: string;
  /** The same storm in the simulator. */
  readonly simulated: LoadTestStats;
  readonly contestants: readonly (ContestantResult | SkippedContestant)[];
}

export interface LoadTestStats {
  /** Time until the last image was complete. */
  readonly makespanSeconds: number;
  readonly p50Seconds: number;
  readonly p99Seconds: number;
  /** Payload that left the origin during the storm. */
  readonly originBytes: number;
}

export interface SkippedContestant {
  readonly name: string;
  readonly whyNot: string;
}

export interface ContestantResult extends LoadTestStats {
  readonly name: string;
  /** Programs and settings, in one line. */
  readonly about: string;
  readonly finished: number;
  readonly expectedToFinish: number;
  /** Number of finished unshelves without a wrong byte. */
  readonly right: number;
  /** The contestant's own T*. It is shorter than that of Quarry if the contestant need not keep the origin budget. */
  readonly boundSeconds: number;
  /** Makespan divided by T*. Infinity (in JSON: null) if an unshelve that T* includes did not finish. */
  readonly ratio: number;
  /** Bytes from the store in the whole day, with the evening's shelves. A seeder's cache does not count. */
  readonly dayStoreBytes: number;
  /** `originBytes` as it would be without compression. */
  readonly originPlainBytes: number;
  /** `originPlainBytes` divided by the unique bytes. */
  readonly originAmplification: number;
  readonly wrongBytes: number;
  /** CPU time of the processes that the storm started, for each GB (1e9 bytes) of images. */
  readonly cpuSecondsPerGb: number;
  /** Peak memory of a host: the peaks of all its processes together, with the pages of the program counted once. */
  readonly peakRssMiB: number;
  /** Of the whole machine. Below 15 the machine was the limit, and not the network. */
  readonly cpuIdlePercent: number;
  readonly unshelves: readonly UnshelveResult[];
  /** Unshelves that did not finish. */
  readonly failures: readonly { readonly host: number; readonly failure: string; readonly isExpected: boolean }[];
  /** Where the data of all hosts came from, if that is known. */
  readonly sources?: HostSources | undefined;
  /** Reasons for the time of the slowest hosts, the slowest first, one or more sentences per line. */
  readonly explanation: readonly string[];
  /** For example, faults that were not possible. */
  readonly notes: readonly string[];
}

/** One host that got one image. Hosts and images have the same names in each run of a scenario. */
export interface UnshelveResult {
  readonly host: string;
  readonly image: string;
  /** Since the start of the storm. */
  readonly startedSeconds: number;
  /** Duration. Undefined: it did not finish. */
  readonly seconds: number | undefined;
  /** What took most of the time, if that is known. */
  readonly cause: string | undefined;
  readonly bottleneck?: Bottleneck | undefined;
}

/** Whether Quarry brought each image that it could, and no contestant a wrong byte. */
export function isGood({ contestants }: LoadTestResult): boolean {
  const ran = contestants.filter((each) => 'finished' in each);
  const quarry = ran.find(({ name }) => name === 'quarry');
  return (
    quarry?.failures.every(({ isExpected }) => !isExpected) === true && ran.every(({ wrongBytes }) => wrongBytes === 0)
  );
}
