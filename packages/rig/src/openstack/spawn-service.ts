import { spawn } from 'node:child_process';
import { createWriteStream, readFileSync } from 'node:fs';
import { setImmediate } from 'node:timers/promises';
import { serviceEnvironment } from './service-environment.ts';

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
  readonly command: string;
  readonly args: readonly string[];
  /** Working and home directory. */
  readonly dir: string;
  readonly environment?: Readonly<Record<string, string>>;
  /** Text that the service logs once it is accepting connections. */
  readonly readyText: string;
  readonly logFile: string;
  readonly signal?: AbortSignal | undefined;
}

/** Starts a service and resolves when it is ready. */
export async function spawnService(service: Service): Promise<ServiceProcess> {
  const { command, args, dir, environment, readyText, logFile, signal } = service;
  signal?.throwIfAborted();
  // setpriv makes the kernel kill the service if this process dies.
  const child = spawn('/usr/bin/setpriv', ['--pdeathsig', 'KILL', command, ...args], {
    cwd: dir,
    env: { ...serviceEnvironment(dir), ...environment },
    stdio: ['ignore', 'pipe', 'pipe'],
    detached: true, // puts the service and its workers in their own process group
  });
  const signalAll = (name: NodeJS.Signals): void => {
    const isRunning = child.exitCode === null && child.signalCode === null;
    if (child.pid !== undefined && isRunning) process.kill(-child.pid, name);
  };
  const exited = new Promise<void>((resolve) => child.once('close', () => resolve()));
  const stop = async (): Promise<void> => {
    // A graceful shutdown takes seconds, and nothing reads its log output. SIGKILL also works on a paused process.
    signalAll('SIGKILL');
    await exited;
  };
  const log = createWriteStream(logFile, { flags: 'a' });
  child.stderr.pipe(log, { end: false });
  child.stdout.pipe(log, { end: false });
  void exited.then(() => log.end());

  const ready = new Promise<void>((resolve, reject) => {
    let tail = '';
    const onOutput = (text: Buffer): void => {
      tail = (tail + text.toString()).slice(-4000);
      if (tail.includes(readyText)) resolve();
    };
    child.stdout.on('data', onOutput);
    child.stderr.on('data', onOutput);
    child.once('error', reject);
    void exited.then(() => reject(new Error(`${command} exited before it was ready. Last log output:\n${tail}`)));
    signal?.addEventListener('abort', () => reject(signal.reason), { once: true });
  });
  try {
    await ready;
  } catch (error) {
    if (child.pid !== undefined) await stop();
    throw error;
  }
  const pid = child.pid;
  if (pid === undefined) throw new Error(`${command} started without a PID`);
  return {
    pid,
    stop,
    async pause() {
      signalAll('SIGSTOP');
      // Signal delivery is asynchronous, so wait until all processes have stopped, or one could serve another request.
      while ([pid, ...childrenOf(pid)].some((each) => stateOf(each) !== 'T')) await setImmediate();
    },
    resume: () => signalAll('SIGCONT'),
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
