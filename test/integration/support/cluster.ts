import { spawn } from 'node:child_process';
import { mkdir, mkdtemp, readdir, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { fileURLToPath } from 'node:url';
import { generateClusterKey } from '@quarry/network';
import { systemRandom } from '@quarry/runtime';
import type { ControlClient } from '../../../packages/daemon/src/control/control-client.ts';
import { nodeCommand } from '../../../packages/storm/src/toolkit/processes.ts';
import type { RunningProcess, StartProcessOptions } from '../../../packages/storm/src/toolkit/processes.ts';
import { startDaemon } from '../../../packages/storm/src/toolkit/start-daemon.ts';
import type { RunningDaemon } from '../../../packages/storm/src/toolkit/start-daemon.ts';

/** A cluster of real daemons, each in its own process, on the loopback interface. */
export interface Cluster {
  /** Directory that contains the files of all daemons. `stop` removes it. */
  readonly root: string;
  readonly keyFile: string;
  /** `command` overrides `ClusterOptions.command` for this daemon. */
  startSeeder(what: readonly string[], flags?: readonly string[], command?: readonly string[]): Promise<Member>;
  /** Starts one of several seeders. `name` is the name of its data directory. */
  startNamedSeeder(name: string, what: readonly string[], flags: readonly string[]): Promise<Member>;
  startNode(
    name: string,
    flags?: readonly string[],
    command?: readonly string[],
    options?: StartProcessOptions,
  ): Promise<Member>;
  /** Runs a `quarry` command to completion. */
  run(...cliArgs: string[]): Promise<Outcome>;
  stop(): Promise<void>;
}

export interface Member {
  readonly id: string;
  /** The address that other daemons pass to `--bootstrap`. */
  readonly address: string;
  readonly client: ControlClient;
  readonly directory: string;
  readonly process: RunningDaemon;
  /** The default signal is SIGKILL, so that the daemon writes nothing more and does not notify its peers. */
  kill(signal?: 'SIGKILL' | 'SIGTERM'): Promise<void>;
}

export interface ClusterOptions {
  /** The daemon's script, followed by its leading arguments. */
  readonly command?: readonly string[];
  /** Parent directory of `root`. Defaults to the system's temporary directory. */
  readonly directory?: string;
}

export interface Outcome {
  readonly code: number | null;
  readonly out: string;
  readonly err: string;
}

export const mainScript: string = fileURLToPath(new URL('../../../packages/daemon/src/main.ts', import.meta.url));
/** The bundle built by test/setup/daemon-bundle.ts. Benchmarks have no bundle and run from source. */
export const daemonScript: string = process.env.QUARRY_TEST_DAEMON ?? mainScript;

/** Converts an object to command-line arguments: `{ data: '/d', json: true }` becomes `--data /d --json`. */
export function flagArgs(flags: Readonly<Record<string, string | true>>): string[] {
  return Object.entries(flags).flatMap(([name, value]) => (value === true ? [`--${name}`] : [`--${name}`, value]));
}

/** Removes everything from a stopped daemon's data directory except its keys. */
export async function wipeData(directory: string): Promise<void> {
  for (const name of await readdir(directory))
    if (!name.endsWith('.key')) await rm(join(directory, name), { recursive: true });
}

export async function createCluster({
  command: usual = [daemonScript],
  directory = tmpdir(),
}: ClusterOptions = {}): Promise<Cluster> {
  const root = await mkdtemp(join(directory, 'quarry-it-'));
  const keyFile = join(root, 'cluster.key');
  const processes = new Set<RunningProcess>();
  const run: Cluster['run'] = (...cliArgs) => {
    const [script = daemonScript, ...leading] = usual;
    return runQuarry([...leading, ...cliArgs], { script });
  };
  await writeFile(keyFile, `${generateClusterKey(systemRandom)}\n`, { mode: 0o600 });

  const start = async (
    name: string,
    cliArgs: readonly string[],
    flags: readonly string[],
    [script = daemonScript, ...leading]: readonly string[],
    options: StartProcessOptions = {},
  ): Promise<Member> => {
    const directory = join(root, name);
    await mkdir(directory, { recursive: true, mode: 0o700 });
    const common = flagArgs({
      json: true,
      data: directory,
      'cluster-key-file': keyFile,
      'log-level': 'warn',
      ...(!flags.includes('--listen') && { listen: '/ip4/127.0.0.1/tcp/0' }),
    });
    const daemon = await startDaemon(name, nodeCommand(script, ...leading, ...cliArgs, ...common, ...flags), {
      ...options,
      onStart: (started) => processes.add(started),
    });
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
  };
  const startSeeder = async (name: string, what: readonly string[], flags: readonly string[], command = usual) => {
    const seeder = await start(name, ['seed', ...what], flags, command);
    const { failures } = await seeder.process.report('images');
    if (Array.isArray(failures) && failures.length > 0) throw new Error(`seeding failed: ${JSON.stringify(failures)}`);
    return seeder;
  };
  return {
    root,
    keyFile,
    startSeeder: (what, flags = [], command = usual) => startSeeder('seeder', what, flags, command),
    startNamedSeeder: startSeeder,
    startNode: (name, flags = [], command = usual, options = {}) => start(name, ['node'], flags, command, options),
    run,
    async stop() {
      await Promise.all([...processes].map((process) => process.stop()));
      await rm(root, { recursive: true, force: true, maxRetries: 3 });
    },
  };
}

/** Runs a `quarry` command to completion in a separate process. */
export async function runQuarry(
  cliArgs: readonly string[],
  {
    script = daemonScript,
    ...options
  }: { readonly cwd?: string; readonly env?: NodeJS.ProcessEnv; readonly script?: string } = {},
): Promise<Outcome> {
  const [file = '', ...args] = nodeCommand(script, ...cliArgs);
  const child = spawn(file, args, { stdio: ['ignore', 'pipe', 'pipe'], ...options });
  const code = new Promise<number | null>((resolve, reject) => {
    child.on('error', reject);
    child.on('close', resolve);
  });
  const [out, err] = await Promise.all([text(child.stdout), text(child.stderr)]);
  return { code: await code, out, err };
}
