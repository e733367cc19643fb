import { createControlClient } from '@quarry/daemon';
import type { ControlClient } from '@quarry/daemon';
import type { Abortable } from '@quarry/runtime';
import { startProcess } from '../system/processes.ts';
import type { RunningProcess, StartProcessOptions } from '../system/processes.ts';
import { within } from '../system/timeouts.ts';

/** A node or seeder that is ready: it accepts peers and responds on its control socket. */
export interface RunningDaemon extends RunningProcess {
  readonly nodeId: string;
  /** The address to pass to other daemons with `--bootstrap`. */
  readonly address: string;
  readonly socket: string;
  readonly client: ControlClient;
  /**
   * Resolves with the first JSON object on standard output that contains `key`, including objects printed before the
   * call.
   */
  report(key: string, options?: Abortable): Promise<Readonly<Record<string, unknown>>>;
}

export interface StartDaemonOptions extends StartProcessOptions {
  /** Called as soon as the process is spawned, so that the caller can stop a daemon that is not ready yet. */
  readonly onStart?: (process: RunningProcess) => void;
}

const READY_WITHIN_MS = 120_000;

/**
 * Starts a daemon and resolves once it is ready. The command must include `--json`.
 * @throws PartError with the daemon's last output
 */
export async function startDaemon(
  name: string,
  command: readonly string[],
  { onStart = () => {}, ...options }: StartDaemonOptions = {},
): Promise<RunningDaemon> {
  const daemon = startProcess(name, command, options);
  onStart(daemon);
  return await awaitReady(daemon, options.signal);
}

/** Stops the daemon if it does not become ready. */
export async function awaitReady(
  daemon: RunningProcess,
  signal: AbortSignal = new AbortController().signal,
): Promise<RunningDaemon> {
  const abortOptions = { signal };
  const report: RunningDaemon['report'] = async (key, given = abortOptions) =>
    JSON.parse(await daemon.findLine((line) => line.startsWith('{') && key in JSON.parse(line), given));
  try {
    const ready = await within(READY_WITHIN_MS, `${daemon.name} was not ready`, abortOptions, (timeout) =>
      report('nodeId', timeout),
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
    await daemon.stop();
    throw error;
  }
}

/**
 * Node.js flags for a daemon, matching deploy/systemd: a 1 MiB young generation instead of 16 MiB, and garbage
 * collection in preference to heap growth. Image data is allocated outside the heap.
 */
export const daemonFlags: readonly string[] = ['--max-semi-space-size=1', '--optimize-for-size'];

/**
 * glibc allocator settings for a daemon, matching deploy/systemd: all threads share one arena, and free memory at the
 * top of the arena is returned to the system.
 */
export const daemonEnvironment: Readonly<Record<string, string>> = {
  MALLOC_ARENA_MAX: '1',
  MALLOC_TRIM_THRESHOLD_: '131072',
};

/**
 * The node's allocator settings. It retains more free memory, because the kernel would otherwise have to map and zero
 * the buffers of an upload again and again.
 */
export const nodeEnvironment: Readonly<Record<string, string>> = {
  ...daemonEnvironment,
  MALLOC_TRIM_THRESHOLD_: '16777216',
  MALLOC_MMAP_THRESHOLD_: '4194304',
};
