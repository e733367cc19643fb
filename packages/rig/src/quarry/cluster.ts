import { mkdir, mkdtemp, readdir, realpath, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { ControlClient } from '@quarry/daemon';
import { generateClusterKey } from '@quarry/network';
import { createLifecycle, systemClock, systemRandom, type Lifecycle } from '@quarry/runtime';
import { PartError } from '../system/part-error.ts';
import { nodeCommand, startProcess } from '../system/processes.ts';
import type { RunningProcess, StartProcessOptions } from '../system/processes.ts';
import { createSkippingClock } from '../system/skipping-clock.ts';
import { until } from '../system/until.ts';
import { runInProcess, startInProcess } from './in-process.ts';
import { programOf, type Program, type ProgramChanges, type ProgramOptions, type ProgramRole } from './program.ts';
import { flagArgs, runQuarry, type Outcome } from './run-quarry.ts';
import { awaitReady, type RunningDaemon } from './start-daemon.ts';

/** Real daemons on one machine. They run as processes or in this process, and behave alike except where noted. */
export interface Cluster extends AsyncDisposable {
  /** Directory that contains the files of all daemons. `stop` removes it. */
  readonly root: string;
  readonly keyFile: string;
  /** Closed by `stop`, after the daemons have stopped and before their files are removed. */
  readonly lifecycle: Lifecycle;
  /** `name` is the name of its data directory. Resolves once it has read the images in `what`. */
  startSeeder(what: readonly string[], flags?: readonly string[], launch?: Launch & { name?: string }): Promise<Member>;
  startNode(name: string, flags?: readonly string[], launch?: Launch): Promise<Member>;
  /** Starts a daemon with exactly these arguments and `--json`, for tests of configuration files and of other builds. */
  startCommand(name: string, cliArgs: readonly string[], launch?: Launch): Promise<RunningDaemon>;
  /** Runs a `quarry` command to completion, in the same way as the daemons. */
  run(...cliArgs: string[]): Promise<Outcome>;
  /** Like `run`, on a machine with this host name. */
  runAs(hostName: string, ...cliArgs: string[]): Promise<Outcome>;
  /** Returns how the cluster's build runs as a process. */
  programOf(role: ProgramRole, changes?: ProgramChanges): Program;
  /** Moves the clock of the daemons in this process forward. Call it while they are at rest. */
  skip(ms: number): void;
  /** Like `until`, but skips `stepMs` each time the condition does not hold. */
  skipUntil(stepMs: number, holds: () => boolean | Promise<boolean>): Promise<void>;
  stop(this: void): Promise<void>;
}

export interface Member {
  readonly id: string;
  /** The address that other daemons pass to `--bootstrap`. */
  readonly address: string;
  readonly client: ControlClient;
  readonly directory: string;
  readonly process: RunningDaemon;
  /**
   * The default signal is SIGKILL, so that the daemon writes nothing more and does not notify its peers. A daemon in
   * this process accepts only SIGTERM.
   */
  kill(signal?: 'SIGKILL' | 'SIGTERM'): Promise<void>;
}

/** How one daemon runs. Any option except `hostName` and `logFile` gives it a process of its own. */
export interface Launch extends StartProcessOptions {
  readonly hostName?: string;
  /** Overrides `ClusterOptions.command`. */
  readonly command?: readonly string[];
  readonly hasOwnProcess?: true;
}

export interface ClusterOptions extends ProgramOptions {
  /**
   * `in-process` daemons start faster and share a clock that can skip. Kills, signals, namespaces, sandboxes, limits
   * and measurements need `processes`, which is the default.
   */
  readonly daemons?: 'processes' | 'in-process';
  /** The arguments to Node.js that run a node, a seeder or a command as a process. Overrides `script`. */
  readonly command?: readonly string[];
  /** Parent directory of `root`. Defaults to the system's temporary directory. */
  readonly directory?: string;
  /** The date at which the clocks of the daemons and commands start. Defaults to the real date. */
  readonly wallMs?: number;
  /** An existing directory to use as `root`, which `stop` then leaves to the caller. */
  readonly root?: string;
  /** Aborting this signal stops the nodes and seeders that run as processes. */
  readonly signal?: AbortSignal;
}

/** Removes everything from a stopped daemon's data directory except its keys. */
export async function wipeData(directory: string): Promise<void> {
  for (const name of await readdir(directory))
    if (!name.endsWith('.key')) await rm(join(directory, name), { recursive: true });
}

export async function createCluster({
  daemons = 'processes',
  command: usual,
  directory: parent = tmpdir(),
  wallMs,
  root: givenRoot,
  signal,
  ...build
}: ClusterOptions = {}): Promise<Cluster> {
  const root = givenRoot ?? (await realpath(await mkdtemp(join(parent, 'quarry-it-'))));
  const keyFile = join(root, 'cluster.key');
  await writeFile(keyFile, `${generateClusterKey(systemRandom)}\n`, { mode: 0o600 });
  const shiftMs = wallMs === undefined ? 0 : wallMs - systemClock.wallMs();
  const clock = daemons === 'in-process' ? createSkippingClock(shiftMs) : undefined;
  const nodeOptions = [...(build.nodeOptions ?? []), ...(shiftMs === 0 ? [] : [shifting(shiftMs)])];
  const program = { ...build, nodeOptions };
  const lifecycle = createLifecycle();
  if (givenRoot === undefined)
    lifecycle.onClose('the files', () => rm(root, { recursive: true, force: true, maxRetries: 3 }));
  const running: Record<'node' | 'seed', RunningProcess[]> = { node: [], seed: [] };

  const spawn = (name: string, args: readonly string[], { hostName, logFile, ...own }: Launch): RunningProcess => {
    if (clock && Object.keys(own).length === 0) return startInProcess(name, args, { clock, hostName, logFile });
    const role = args[0] === 'seed' ? 'seed' : 'node';
    const { command, env } = programOf(program, role, { command: usual, ...own, hostName });
    const [first = '', ...rest] = command;
    const options = { ...(signal && { signal }), ...own, env, ...(logFile && { logFile }) };
    return startProcess(name, nodeCommand(first, ...rest, ...args), options);
  };
  const start = async (role: 'node' | 'seed', name: string, args: readonly string[], launch: Launch) => {
    const directory = join(root, name);
    await mkdir(directory, { recursive: true, mode: 0o700 });
    const common = flagArgs({
      json: true,
      data: directory,
      'cluster-key-file': keyFile,
      'log-level': 'warn',
      ...(!args.some((arg) => /^--listen(=|$)/.test(arg)) && { listen: '/ip4/127.0.0.1/tcp/0' }),
    });
    const started = spawn(name, [role, ...common, ...args], launch);
    running[role].push(started);
    return memberOf(await awaitReady(started, launch.signal), directory);
  };
  const run = (args: readonly string[], hostName?: string): Promise<Outcome> => {
    if (clock) return runInProcess(args, { clock, hostName });
    const { command, env } = programOf(program, 'command', { command: usual, hostName });
    const [script = '', ...leading] = command;
    return runQuarry([...leading, ...args], { script, env });
  };
  const skip = (ms: number): void => {
    if (!clock) throw new PartError('only the clock of in-process daemons can skip');
    clock.skip(ms);
  };
  const stop = async (): Promise<void> => {
    try {
      // Nodes stop first, so that no seeder waits for them.
      for (const group of [running.node, running.seed]) await Promise.all(group.splice(0).map(end));
    } finally {
      await lifecycle.close();
    }
  };
  return {
    root,
    keyFile,
    lifecycle,
    async startSeeder(what, flags = [], { name = 'seeder', ...launch } = {}) {
      const seeder = await start('seed', name, [...what, ...flags], launch);
      const { failures } = await seeder.process.report('images');
      if (Array.isArray(failures) && failures.length > 0)
        throw new PartError(`${name} could not seed its images: ${JSON.stringify(failures)}`);
      return seeder;
    },
    startNode: (name, flags = [], launch = {}) => start('node', name, flags, launch),
    startCommand(name, args, launch = {}) {
      const started = spawn(name, [...args, '--json'], launch);
      running[args[0] === 'seed' ? 'seed' : 'node'].push(started);
      return awaitReady(started, launch.signal);
    },
    run: (...args) => run(args),
    runAs: (hostName, ...args) => run(args, hostName),
    programOf: (role, changes) => programOf(program, role, changes),
    skip,
    async skipUntil(stepMs, holds) {
      skip(0);
      await until(async () => {
        if (await holds()) return true;
        skip(stepMs);
        await systemClock.sleep(STEP_PAUSE_MS);
        return false;
      });
    },
    stop,
    [Symbol.asyncDispose]: stop,
  };
}

/** Returns a Node.js option that moves a process's date. */
function shifting(shiftMs: number): string {
  return `--import=data:text/javascript,${encodeURIComponent(`const { now } = Date; Date.now = () => now() + ${shiftMs};`)}`;
}

/** The real time that daemons get to react to a skip, and to exchange heartbeats. */
const STEP_PAUSE_MS = 100;

/** Kills a process, because its files are about to be deleted. Coverage is only written on a clean exit. */
function end(daemon: RunningProcess): Promise<void> {
  return Number.isNaN(daemon.pid) || process.env.NODE_V8_COVERAGE ? daemon.stop() : daemon.kill();
}

function memberOf(daemon: RunningDaemon, directory: string): Member {
  return {
    id: daemon.nodeId,
    address: daemon.address,
    client: daemon.client,
    directory,
    process: daemon,
    async kill(signal = 'SIGKILL') {
      daemon.signal(signal);
      await daemon.ended.catch(() => {}); // exiting on SIGKILL is expected here
    },
  };
}
