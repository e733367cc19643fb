import { spawn } from 'node:child_process';
import { accessSync, closeSync, constants, openSync, readFileSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { createInterface } from 'node:readline';
import { systemClock, unlessAborted, type Abortable } from '@quarry/runtime';
import { createLines } from './lines.ts';
import { PartError } from './part-error.ts';
import { usageOfTree } from './process-usage.ts';
import type { Usage } from './process-usage.ts';
import { within } from './timeouts.ts';

/** A long-running process, such as a server, a BitTorrent client or a daemon. */
export interface RunningProcess {
  readonly name: string;
  readonly pid: number;
  /** CPU time and memory since the process started, including its children. */
  usage(): Promise<Usage>;
  /** Writes a line to standard input. */
  write(line: string): void;
  /**
   * Resolves with the first matching line of standard output, including lines printed before the call. Rejects if the
   * process exits first.
   */
  findLine(matches: (line: string, index: number) => boolean, options?: Partial<Abortable>): Promise<string>;
  /** Resolves when the process is stopped or exits with code 0. Otherwise it rejects with the process's last output. */
  readonly ended: Promise<void>;
  /** Never resolves, and rejects when the process exits for any reason. Intended for Promise.race. */
  readonly fails: Promise<never>;
  /** Sends SIGTERM, then SIGKILL after 5 s. Rejects if the process has not exited after a minute. */
  stop(): Promise<void>;
  /** Sends SIGKILL. Rejects if the process has not exited after a minute. */
  kill(): Promise<void>;
  /** Sends a signal. Returns false if the process has already exited. */
  signal(name: NodeJS.Signals): boolean;
}

export interface StartProcessOptions {
  /** Aborting this signal stops the process. */
  readonly signal?: AbortSignal;
  /** The complete environment. Defaults to that of the current process. */
  readonly env?: NodeJS.ProcessEnv;
  /** Prepended to the command, for example `ip netns exec NAME`. */
  readonly prefix?: readonly string[];
  /** Standard error is appended to this file. */
  readonly logFile?: string;
  /** File descriptors that the child inherits, numbered from 3. */
  readonly descriptors?: readonly number[];
}

const KILL_AFTER_MS = 5000;
/** How long to wait for a process to exit. Even SIGKILL has no effect while the process is blocked on a hung disk. */
const END_WITHIN_MS = 60_000;
const LAST_CHARACTERS = 4000;

/** Returns the command that runs a TypeScript file or a bundle with the current Node.js executable. */
export function nodeCommand(script: string, ...args: readonly string[]): readonly string[] {
  return [process.execPath, '--conditions=source', script, ...args];
}

/** The extension of the harness's own scripts, which depends on whether it runs from a bundle. */
export const SCRIPT_EXTENSION: string = import.meta.url.endsWith('.ts') ? 'ts' : 'js';

/** Starts a process in the same process group, so that Ctrl-C reaches it too. The caller must stop it. */
export function startProcess(
  name: string,
  command: readonly string[],
  { signal, env = process.env, prefix = [], logFile, descriptors = [] }: StartProcessOptions = {},
): RunningProcess {
  const [file = '', ...args] = [...prefix, ...command];
  const log = logFile === undefined ? undefined : openSync(logFile, 'a');
  const child = spawn(file, args, { stdio: ['pipe', 'pipe', log ?? 'pipe', ...descriptors], env });
  if (log !== undefined) closeSync(log);
  let output = '';
  for (const stream of [child.stdout, child.stderr])
    stream?.on('data', (data: Buffer) => (output = (output + data.toString()).slice(-LAST_CHARACTERS)));
  const lines = createLines();
  if (child.stdout) createInterface({ input: child.stdout }).on('line', lines.add);
  child.stdin?.on('error', () => {}); // the process has exited; its exit code reports the failure
  let isStopping = false;
  let hasEnded = false;
  const closed = new Promise<string | undefined>((resolve) => {
    child.on('error', ({ message }) => resolve(message));
    child.on('close', (code, killedBy) => resolve(code === 0 ? undefined : `exited with ${code ?? killedBy}`));
  });
  const ended = closed.then((how) => {
    hasEnded = true;
    if (how === undefined || isStopping) return;
    if (signal?.aborted) throw signal.reason;
    const logged = logFile === undefined ? '' : readFileSync(logFile, 'utf8').slice(-LAST_CHARACTERS);
    const lastOutput = `${output}${logged}`.trim() || 'none';
    throw new PartError(`${name} ${how}. Last output:\n${lastOutput}`);
  });
  ended.catch(() => {}); // callers do not have to await this promise
  const fails = ended.then(() => {
    throw new PartError(`${name} has exited`);
  });
  fails.catch(() => {}); // callers do not have to await this promise
  const end = async (by: 'SIGTERM' | 'SIGKILL'): Promise<void> => {
    isStopping = true;
    if (!hasEnded) child.kill(by);
    const cancel = systemClock.after(KILL_AFTER_MS, () => child.kill('SIGKILL'));
    try {
      await within(END_WITHIN_MS, `${name} (PID ${child.pid}) did not exit`, new AbortController(), (timeout) =>
        unlessAborted(closed, timeout),
      );
    } finally {
      cancel();
      // A child that fails to exit must not keep this process alive.
      for (const stream of child.stdio) stream?.destroy();
      child.unref();
    }
  };
  const onAbort = (): void => void end('SIGTERM').catch(() => {}); // `stop` and `kill` report this error
  signal?.addEventListener('abort', onAbort, { once: true });
  void closed.then(() => signal?.removeEventListener('abort', onAbort));
  return {
    name,
    pid: child.pid ?? -1,
    ended,
    fails,
    stop: () => end('SIGTERM'),
    kill: () => end('SIGKILL'),
    signal: (by) => !hasEnded && child.kill(by),
    write: (line) => void child.stdin?.write(`${line}\n`),
    findLine: (matches, options) => lines.find(matches, fails, options),
    usage: () => usageOfTree(child.pid ?? -1),
  };
}

export interface RunProgramOptions {
  /** Aborting this signal kills the command with SIGKILL. */
  readonly signal?: AbortSignal | undefined;
  /** Exit codes that count as success. Defaults to 0 only. */
  readonly okExitCodes?: readonly number[];
  /** Prepended to the command, for example `ip netns exec NAME`. */
  readonly prefix?: readonly string[];
  readonly onStart?: (pid: number) => void;
  /** The command's standard input. Empty by default. */
  readonly input?: string | Promise<string>;
}

/**
 * Runs a command to completion.
 * @throws PartError with the command's output, unless its exit code is in `okExitCodes`
 * @throws the signal's reason if aborted
 */
export function runToEnd(
  command: readonly string[],
  { signal, okExitCodes = [0], prefix = [], onStart = () => {}, input }: RunProgramOptions = {},
): Promise<{ readonly stdout: string; readonly stderr: string }> {
  return new Promise((resolve, reject) => {
    signal?.throwIfAborted();
    const [file = '', ...args] = [...prefix, ...command];
    const stdin = input === undefined ? 'ignore' : 'pipe';
    const child = spawn(file, args, { stdio: [stdin, 'pipe', 'pipe'], signal, killSignal: 'SIGKILL' });
    let stdout = '';
    let stderr = '';
    child.stdout?.setEncoding('utf8').on('data', (text: string) => (stdout += text));
    child.stderr?.setEncoding('utf8').on('data', (text: string) => (stderr += text));
    child.stdin?.on('error', () => {}); // the command has exited; its exit code reports the failure
    void Promise.resolve(input).then((text) => child.stdin?.end(text));
    let failure: Error | undefined;
    child.on('error', (error) => (failure = error));
    child.on('close', (code, killedBy) => {
      if (code !== null && okExitCodes.includes(code)) return resolve({ stdout, stderr });
      const how = failure === undefined ? `exited with ${code ?? killedBy}` : `failed (${failure.message})`;
      const output = stderr.trim() || stdout.trim().slice(-2000) || 'no output';
      reject(signal?.aborted ? signal.reason : new PartError(`${command[0]} ${how}: ${output}`));
    });
    if (child.pid !== undefined) onStart(child.pid);
  });
}

/** Looks up a command in PATH, and then in /usr/sbin and /sbin for administrative commands. */
export function findCommand(name: string): string | undefined {
  for (const directory of [...(process.env['PATH'] ?? '').split(delimiter), '/usr/sbin', '/sbin']) {
    const path = join(directory, name);
    try {
      accessSync(path, constants.X_OK);
      return path;
    } catch {
      // not in this directory
    }
  }
  return undefined;
}
