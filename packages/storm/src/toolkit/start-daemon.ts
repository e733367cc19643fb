import { symlink } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { createControlClient } from '@quarry/daemon';
import type { ControlClient } from '@quarry/daemon';
import { errorCode, type Abortable } from '@quarry/runtime';
import { nodeCommand, runToEnd, startProcess } from './processes.ts';
import type { RunningProcess, StartProcessOptions } from './processes.ts';
import { within } from './timeouts.ts';

/** A node or seeder that is ready: it accepts peers, and its control socket answers. */
export interface RunningDaemon extends RunningProcess {
  readonly nodeId: string;
  /** For the `--bootstrap` of other daemons. */
  readonly address: string;
  readonly socket: string;
  readonly client: ControlClient;
  /** Resolves with the first JSON object on its standard output that has this key, also an earlier one. */
  report(key: string, options?: Abortable): Promise<Readonly<Record<string, unknown>>>;
}

export interface StartDaemonOptions extends StartProcessOptions {
  /** Called as soon as the process runs, so that the caller can stop a daemon that is not ready yet. */
  readonly onStart?: (process: RunningProcess) => void;
}

const READY_WITHIN_MS = 120_000;

/**
 * Runs a daemon, whose command must have `--json`, and resolves when it is ready.
 * @throws LoadTestError STORM_PART_FAILED with its last output
 */
export async function startDaemon(
  name: string,
  command: readonly string[],
  { onStart = () => {}, ...options }: StartDaemonOptions = {},
): Promise<RunningDaemon> {
  const daemon = startProcess(name, command, options);
  onStart(daemon);
  const abortOptions = { signal: options.signal ?? new AbortController().signal };
  const report: RunningDaemon['report'] = async (key, given = abortOptions) =>
    JSON.parse(await daemon.findLine((line) => line.startsWith('{') && key in JSON.parse(line), given));
  try {
    const ready = await within(READY_WITHIN_MS, `${name} was not ready`, abortOptions, (late) =>
      report('nodeId', late),
    );
    const { nodeId, socket, addresses = [] } = ready;
    return {
      ...daemon,
      nodeId: String(nodeId),
      address: String((addresses as readonly string[])[0]),
      socket: String(socket),
      client: createControlClient(String(socket)),
      report,
    };
  } catch (error) {
    await daemon.kill();
    throw error;
  }
}

/**
 * Flags of Node.js for a daemon, as in deploy/systemd: a young generation of 1 MiB instead of 16, and a heap that is
 * collected before it grows. Image data lies outside the heap.
 */
export const daemonFlags: readonly string[] = ['--max-semi-space-size=1', '--optimize-for-size'];

/**
 * Settings of glibc's allocator for a daemon, as in deploy/systemd: one arena for all threads, and free memory at its
 * end is returned to the system.
 */
export const daemonEnvironment: Readonly<Record<string, string>> = {
  MALLOC_ARENA_MAX: '1',
  MALLOC_TRIM_THRESHOLD_: '131072',
};

const root = join(import.meta.dirname, '../../../..');
const liar = 'packages/storm/src/quarry/liar';

/** Modules of the product, and what replaces them in a daemon that lies. */
const lies: readonly string[] = [
  `packages/transfer/src/thread/read-record.ts=${liar}/read-record.ts`,
  `packages/transfer/src/thread/send-answer.ts=${liar}/send-answer.ts`,
  `packages/tracker/src/segments/segment-sets.ts=${liar}/segment-sets.ts`,
];

/**
 * Bundles the daemon into `directory`, like `npm run bundle`, and returns the file to run. A liar lies after SIGUSR2;
 * the environment variable QUARRY_LIE says how.
 * @throws LoadTestError STORM_PART_FAILED
 */
export async function makeDaemonBundle(
  directory: string,
  { isLiar = false, signal }: Abortable & { readonly isLiar?: boolean },
): Promise<string> {
  await runToEnd(nodeCommand(join(root, 'tools/bundle.ts'), directory, ...(isLiar ? lies : [])), { signal });
  // The bundle looks for native modules in this directory.
  await symlink(join(root, 'node_modules'), join(dirname(directory), 'node_modules')).catch((error: unknown) => {
    if (errorCode(error) !== 'EEXIST') throw error;
  });
  return join(directory, 'quarry.mjs');
}
