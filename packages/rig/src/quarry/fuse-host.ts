// A mount namespace for FUSE tests. Its mounts disappear with the namespace, however the test ends.
import { spawn, spawnSync } from 'node:child_process';
import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { findCommand } from '../system/processes.ts';
import { daemonScript } from './run-quarry.ts';
import { until } from '../system/until.ts';

/** The FUSE test prerequisites that this machine is missing, for `describeIf`. */
export const findMissingForFuse = (): readonly string[] => [
  ...(process.getuid?.() === 0 && spawnSync('unshare', ['--mount', 'true']).status === 0 ? [] : ['root']),
  ...(existsSync('/dev/fuse') ? [] : ['/dev/fuse']),
  ...(existsSync('/usr/bin/python3') ? [] : ['python3']),
  ...(findCommand('qemu-img') ? [] : ['qemu-utils']),
];

export interface FuseService {
  /** Sends the signal to the service's current process, and waits until its replacement is ready. */
  restart(signal: NodeJS.Signals): Promise<void>;
  pid(): number;
  /** Kills the process and closes the descriptor store. */
  stop(): Promise<void>;
}

export interface FuseHost {
  /** Command prefix for running a command in the namespace. */
  readonly prefix: readonly string[];
  /** Translates a path inside the namespace to a path that this process can access. */
  path(inside: string): string;
  spawn(...command: readonly string[]): ChildProcess;
  run(...command: readonly string[]): Promise<{ readonly code: number | null; readonly output: string }>;
  /** Runs `quarry` the way systemd runs a service with a file descriptor store. */
  startService(...args: readonly string[]): Promise<FuseService>;
  /** Like `startService`, for a complete command line. */
  supervise(command: readonly string[]): Promise<FuseService>;
  close(): Promise<void>;
}

export const quarry: readonly string[] = [process.execPath, daemonScript];

export async function createFuseHost(): Promise<FuseHost> {
  const holder = spawn('unshare', ['--mount', 'sh', '-c', 'echo; exec cat']);
  await once(holder.stdout, 'data');
  const children = new Map<ChildProcess, Promise<unknown>>([[holder, once(holder, 'exit')]]);
  const enter = `--mount=/proc/${holder.pid}/ns/mnt`;
  const start = (...command: readonly string[]): ChildProcess => {
    const child = spawn('nsenter', [enter, ...command]);
    children.set(child, once(child, 'exit'));
    return child;
  };
  const stop = async (child: ChildProcess): Promise<void> => {
    child.stdin?.end();
    if (!child.spawnargs.includes(supervisor)) child.kill('SIGKILL');
    await children.get(child);
  };
  const supervisor = join(import.meta.dirname, 'descriptor-store.py');
  const outputOf = (child: ChildProcess): (() => string) => {
    let output = '';
    for (const stream of [child.stdout, child.stderr]) stream?.on('data', (part) => (output += String(part)));
    return () => output;
  };
  const host: FuseHost = {
    prefix: ['nsenter', enter],
    path: (inside) => `/proc/${holder.pid}/root${inside}`,
    spawn: start,
    async run(...command) {
      const child = start(...command);
      const output = outputOf(child);
      await once(child, 'close');
      return { code: child.exitCode, output: output() };
    },
    startService: (...args) => host.supervise([...quarry, ...args]),
    async supervise(command) {
      const child = start('/usr/bin/python3', supervisor, ...command);
      const output = outputOf(child);
      const pids: number[] = [];
      if (child.stdout) createInterface(child.stdout).on('line', (line) => pids.push(Number(line)));
      const started = async (count: number): Promise<void> => {
        await until(() => pids.length >= count || child.exitCode !== null);
        if (child.exitCode !== null) throw new Error(`the service failed: ${output()}`);
      };
      await started(1);
      const pid = (): number => pids.at(-1) ?? Number.NaN;
      return {
        pid,
        async restart(signal) {
          const count = pids.length;
          process.kill(pid(), signal);
          await started(count + 1);
        },
        stop: () => stop(child),
      };
    },
    close: async () => void (await Promise.all([...children.keys()].map(stop))),
  };
  return host;
}
