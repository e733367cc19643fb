import { daemonScript, renaming } from './run-quarry.ts';
import { daemonEnvironment, daemonFlags, nodeEnvironment } from './start-daemon.ts';

/** Selects a build of Quarry, and how Node.js runs it. These options apply to every process of a cluster. */
export interface ProgramOptions {
  /** The build's `quarry.mjs`. Defaults to the bundle that the tests have built. */
  readonly script?: string | undefined;
  /**
   * Runs the services as systemd does: with the Node.js flags and allocator settings of their units, and without this
   * process's environment. Measurements need this.
   */
  readonly asInstalled?: boolean;
  /** Additional Node.js options. */
  readonly nodeOptions?: readonly string[];
  /** Additional environment variables. */
  readonly variables?: Readonly<Record<string, string>>;
}

export interface Program {
  /** The arguments to Node.js that run Quarry, without those of Quarry itself. */
  readonly command: readonly string[];
  /** The complete environment. */
  readonly env: NodeJS.ProcessEnv;
}

/** `command` stands for any command that runs to completion. */
export type ProgramRole = 'node' | 'seed' | 'writer' | 'fuse' | 'command';

export interface ProgramChanges {
  readonly hostName?: string | undefined;
  /** Replaces the script. */
  readonly command?: readonly string[] | undefined;
  /** Replaces the inherited environment. */
  readonly env?: NodeJS.ProcessEnv | undefined;
}

export function programOf(
  { script = daemonScript, asInstalled = false, nodeOptions = [], variables }: ProgramOptions,
  role: ProgramRole,
  { hostName, command = [script], env = asInstalled ? { PATH: process.env.PATH } : process.env }: ProgramChanges = {},
): Program {
  const isService = asInstalled && role !== 'command';
  const allocator = role === 'node' ? nodeEnvironment : daemonEnvironment;
  const ofHost = hostName === undefined ? [] : [renaming(hostName)];
  return {
    command: [...(isService ? daemonFlags : []), ...nodeOptions, ...ofHost, ...command],
    env: { ...env, ...(isService && allocator), ...variables },
  };
}
