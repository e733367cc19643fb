import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { systemClock } from '@quarry/runtime';
import { serviceEnvironment } from './service-environment.ts';
import { startPythonProcess, type PythonProcess } from './python-process.ts';

/** An OpenStack service running as a separate process, including its workers. */
export interface ServiceProcess {
  readonly pid: number;
  /** Sends SIGSTOP. The kernel still accepts connections, but the service does not respond. */
  pause(): Promise<void>;
  resume(): void;
  /** Kills the service immediately with SIGKILL, even while it is paused. */
  stop(): Promise<void>;
}

export interface Service {
  /** A module in the `python` directory whose `load` function returns the WSGI application. */
  readonly module: string;
  readonly uwsgiOptions: readonly string[];
  readonly port: number;
  /** Working and home directory. */
  readonly dir: string;
  readonly environment: Readonly<Record<string, string>>;
  readonly logFile: string;
}

const UWSGI = [
  ['/usr/bin/uwsgi', '--plugins', 'python3', '--wsgi-file', join(import.meta.dirname, 'preloaded-uwsgi.py')],
  ['--need-app', '--enable-threads', '--buffer-size', '65535'],
  // Each fork replaces this socket with its own.
  ['--http-socket', '127.0.0.1:0'],
  // uWSGI closes the connection after each response. Without this header, a client may try to reuse it.
  ['--add-header', 'Connection: close'],
].flat();

/** One process for each module and set of uWSGI options. Test files that run in the same worker share them. */
const preloaded = new Map<string, PythonProcess>();

/**
 * Starts a service under uWSGI on a loopback port. Importing a service takes seconds, so it is forked from a process that
 * has already imported it, but has read no configuration.
 */
export async function forkService({ module, uwsgiOptions, ...request }: Service): Promise<ServiceProcess> {
  const parent = preloaded.getOrInsertComputed([module, ...uwsgiOptions].join(' '), () =>
    startPythonProcess([...UWSGI, ...uwsgiOptions], { ...serviceEnvironment('/'), SERVICE_MODULE: module }),
  );
  const pid = (await parent.call({ do: 'start', ...request })) as number;
  let stopping: Promise<unknown> | undefined;
  return {
    pid,
    async stop() {
      stopping ??= parent.call({ do: 'stop', pid });
      await stopping;
    },
    async pause() {
      process.kill(-pid, 'SIGSTOP');
      // Signal delivery is asynchronous, so wait until all processes have stopped, or one could serve another request.
      while ([pid, ...childrenOf(pid)].some((each) => stateOf(each) !== 'T')) await systemClock.sleep(1);
    },
    resume() {
      if (stopping === undefined) process.kill(-pid, 'SIGCONT');
    },
  };
}

function childrenOf(pid: number): number[] {
  return (readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8').match(/\d+/g) ?? []).map(Number);
}

/** Returns the process state: the letter after the parenthesized command name in /proc/[pid]/stat. See proc(5). */
function stateOf(pid: number): string | undefined {
  const stat = readFileSync(`/proc/${pid}/stat`, 'utf8');
  return stat.slice(stat.lastIndexOf(')') + 2)[0];
}
