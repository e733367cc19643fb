import type { Abortable } from '@quarry/runtime';
import type { StormFault, StormShelve, StormUnshelve } from '@quarry/scenario';
import type { Bottleneck } from '@quarry/summaries';
import type { LoadTestGlance } from './glance/load-test-glance.ts';
import type { Site } from './site.ts';
import type { RunningDaemon } from './toolkit/start-daemon.ts';

/** One way to get images to hosts. All contestants do the same work on the same network, one after the other. */
export interface Contestant {
  /** As in `--against`. */
  readonly name: string;
  /** Programs and settings, in one line. */
  readonly about: string;
  /** Commands that must be installed. */
  readonly needs: readonly string[];
  /**
   * Starts servers, seeds and daemons, and gives hosts the data that they have at the start. The links have no limit
   * yet. `stage.lifecycle` stops everything that this method starts.
   */
  prepare(stage: Stage): Promise<Attempt>;
}

/** A contestant that is ready. The storm begins now, and links have their limits. */
export interface Attempt {
  /** The daemon whose console shows the storm. */
  readonly seeder?: RunningDaemon | undefined;
  /** Downloads the image to `file` on the host. One host may run several at the same time. */
  unshelve(unshelve: StormUnshelve, file: string, options: Abortable): Promise<void>;
  /** Uploads the image from the host, as Nova does. Resolves when Glance has it. */
  shelve(shelve: StormShelve, options: Abortable): Promise<void>;
  /** Returns false if the fault cannot be applied to the processes of this contestant. */
  fault(fault: ProcessFault, options: Abortable): Promise<boolean>;
  /** Processes that run now and for long. */
  processes(): readonly WatchedProcess[];
  /** Called after the storm, before everything is stopped. */
  account(options: Abortable): Promise<AttemptAccount>;
}

/** A fault of processes. The harness itself changes links and Glance. */
export type ProcessFault = Exclude<StormFault, { readonly kind: 'slowLink' | 'partition' | 'originFails' }>;

export interface WatchedProcess {
  readonly pid: number;
  /** Index of the host; undefined next to Glance. */
  readonly host: number | undefined;
  /** Peak memory of the largest command that has worked for this process, in MiB. It is added to that of the process. */
  readonly clientRssMiB?: number | undefined;
}

export interface AttemptAccount {
  /** Where the data of all hosts came from. */
  readonly sources?: HostSources;
  /** Where the data of each host came from, by the name of the host. */
  readonly sourcesByHost?: ReadonlyMap<string, HostSources> | undefined;
  /** Bytes that compression on the way has kept off the link of the origin. */
  readonly originSavedBytes?: number;
  /** Bytes of images that Glance has sent in the whole day. Default: all that the link of the origin has carried. */
  readonly dayStoreBytes?: number;
  /** Reasons for the time of the slowest hosts, the slowest first, one or more sentences per line. */
  readonly explanation?: readonly string[];
  /** What took most of the time of each download. `host` is an index, `image` a name. */
  readonly causes?: readonly {
    readonly host: number;
    readonly image: string;
    readonly cause: string;
    readonly bottleneck: Bottleneck | undefined;
  }[];
}

/** Bytes of images. `local`: the disk of the host had them. */
export type HostSources = Readonly<Record<'local' | 'peer' | 'seeder' | 'origin', number>>;

/** What a contestant works with: the site, with a directory, a lifecycle and a Glance of its own. */
export interface Stage extends Site {
  readonly glance: LoadTestGlance;
  /** More arguments for the daemon of a host. `script` is the program. */
  readonly nodeFlags?: (host: number, script: string) => readonly string[];
}
