import type { RunningDaemon } from '@quarry/rig';
import type { Abortable } from '@quarry/runtime';
import type { StormFault, StormShelve, StormUnshelve } from '@quarry/scenario';
import type { Bottleneck } from '@quarry/summaries';
import type { LoadTestGlance } from './glance/load-test-glance.ts';
import type { Site } from './site.ts';

/**
 * A way of distributing images to hosts, such as Quarry or BitTorrent. The load test runs the same workload on the same
 * network with each method in turn.
 */
export interface DownloadMethod {
  /** The name used with `--against`. */
  readonly name: string;
  /** One-line description of the programs and settings used. */
  readonly about: string;
  /** Commands that must be installed. */
  readonly needs: readonly string[];
  /**
   * Starts servers, seeds and daemons, and preloads the hosts with their initial data. Links are not rate-limited yet.
   * Everything started here is stopped by `context.lifecycle`.
   */
  prepare(context: RunContext): Promise<MethodRun>;
}

/** A download method that has been prepared. From this point on, links are rate-limited and the storm is running. */
export interface MethodRun {
  /** The daemon that serves the live console for this run. */
  readonly seeder?: RunningDaemon | undefined;
  /** Downloads the image to `file` on the host. A host can run several downloads concurrently. */
  unshelve(unshelve: StormUnshelve, file: string, options: Abortable): Promise<void>;
  /** Uploads the image from the host, as Nova does. Resolves once Glance has stored it. */
  shelve(shelve: StormShelve, options: Abortable): Promise<void>;
  /** Injects a fault. Returns false if the fault does not apply to this download method's processes. */
  fault(fault: ProcessFault, options: Abortable): Promise<boolean>;
  /** The long-lived processes that are currently running. */
  processes(): readonly WatchedProcess[];
  /** Collects statistics after the storm, while the processes are still running. */
  stats(options: Abortable): Promise<RunStats>;
}

/** A fault that affects processes. Link and Glance faults are injected by the harness itself. */
export type ProcessFault = Exclude<StormFault, { readonly kind: 'slowLink' | 'partition' | 'originFails' }>;

export interface WatchedProcess {
  readonly pid: number;
  /** Index of the host, or undefined for a process that runs on the Glance machine. */
  readonly host: number | undefined;
  /** Peak memory in MiB of the largest client command that used this process. It is added to the process's own peak. */
  readonly clientRssMiB?: number | undefined;
}

export interface RunStats {
  /** Bytes by source, summed over all hosts. */
  readonly sources?: HostSources;
  /** Bytes by source for each host, keyed by host name. */
  readonly sourcesByHost?: ReadonlyMap<string, HostSources> | undefined;
  /** Bytes that wire compression saved on the origin's link. */
  readonly originSavedBytes?: number;
  /**
   * Image bytes that Glance sent to hosts and seeders during the storm. If omitted, the report uses the bytes sent over
   * the origin's link.
   */
  readonly storeBytes?: number;
  /**
   * Image bytes that Glance sent over the whole shelve/unshelve cycle. If omitted, the report uses the bytes sent over
   * the origin's link.
   */
  readonly dayStoreBytes?: number;
  /** Explains why the slowest hosts took as long as they did, slowest first. Each entry is one or more sentences. */
  readonly explanation?: readonly string[];
  /** The dominant cause of each download's duration. `host` is an index, and `image` is a name. */
  readonly causes?: readonly {
    readonly host: number;
    readonly image: string;
    readonly cause: string;
    readonly bottleneck: Bottleneck | undefined;
  }[];
}

/** Image bytes by source. `local` counts data that was already on the host's disk. */
export type HostSources = Readonly<Record<'local' | 'peer' | 'seeder' | 'origin', number>>;

/** The environment of one download method's run: the shared site, plus its own directory, lifecycle and Glance. */
export interface RunContext extends Site {
  readonly glance: LoadTestGlance;
  /** Returns a host's `instances_path` if the run lasts until the disks are ready. Quarry then runs disk writers. */
  readonly instancesOf?: (host: number) => string;
}
