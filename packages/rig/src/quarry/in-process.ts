/** Runs the `quarry` program's own commands and daemons inside this process, from the same bundle as the processes. */
import { appendFileSync } from 'node:fs';
import { hostname } from 'node:os';
import { dirname, join } from 'node:path';
import type { Embedded } from '@quarry/daemon';
import { systemClock, unlessAborted, type Clock } from '@quarry/runtime';
import { createLines } from '../system/lines.ts';
import { PartError } from '../system/part-error.ts';
import type { RunningProcess } from '../system/processes.ts';
import { within } from '../system/timeouts.ts';
import { daemonScript, mainScript, type Outcome } from './run-quarry.ts';

export interface InProcessOptions {
  readonly clock?: Clock | undefined;
  readonly hostName?: string | undefined;
  /** The log and standard error are appended to this file. */
  readonly logFile?: string | undefined;
}

const STOP_WITHIN_MS = 60_000;
const LAST_CHARACTERS = 4000;

interface Started {
  readonly outcome: Promise<Outcome>;
  readonly interrupt: () => void;
  readonly reload: () => void;
}

function start(
  args: readonly string[],
  { clock = systemClock, hostName = hostname(), logFile }: InProcessOptions,
  onOutput: (text: string) => void = () => {},
): Started {
  const stop = new AbortController();
  const printed = { out: '', err: '' };
  let reload = (): void => {};
  const writeError = (text: string): void => {
    printed.err += text;
    if (logFile !== undefined) appendFileSync(logFile, text);
  };
  const run = async (): Promise<Outcome> => {
    const entry = join(dirname(daemonScript), daemonScript === mainScript ? 'program/embedded.ts' : 'lib/embedded.js');
    const { runCli, createLogTo } = (await import(entry)) as typeof Embedded;
    const code = await runCli(args, stop.signal, () => {}, {
      clock,
      hostName,
      out: {
        write(text) {
          printed.out += text;
          onOutput(text);
        },
      },
      err: { write: writeError },
      createLog: ({ level }) => createLogTo(level, writeError),
      surviveErrors() {}, // an uncaught exception fails the test instead
      onReloadRequest: (handler) => void (reload = handler),
    });
    return { code, ...printed };
  };
  return { outcome: run(), interrupt: () => stop.abort(new Error('interrupted')), reload: () => reload() };
}

/**
 * Like `runQuarry`, without the cost of a process. Use `runQuarry` for a command that reads standard input or the
 * environment, prints an image, or enters a sandbox.
 */
export function runInProcess(args: readonly string[], options: InProcessOptions = {}): Promise<Outcome> {
  return start(args, options).outcome;
}

/** Like `startProcess`. The result has no PID, accepts only SIGTERM and SIGHUP, and cannot be killed or measured. */
export function startInProcess(name: string, args: readonly string[], options: InProcessOptions): RunningProcess {
  const lines = createLines();
  const { outcome, interrupt, reload } = start(args, options, (text) => text.trimEnd().split('\n').forEach(lines.add));
  let isStopping = false;
  const ended = outcome.then(({ code, out, err }) => {
    if (code !== 0 && !isStopping)
      throw new PartError(`${name} exited with ${code}. Last output:\n${(out + err).slice(-LAST_CHARACTERS)}`);
  });
  const fails = ended.then(() => {
    throw new PartError(`${name} has exited`);
  });
  fails.catch(() => {}); // callers do not have to await this promise
  const refuse = (what: string): never => {
    throw new PartError(`${name} runs in this process, but ${what} needs a process of its own`);
  };
  return {
    name,
    pid: Number.NaN,
    ended,
    fails,
    findLine: (matches, abortOptions) => lines.find(matches, fails, abortOptions),
    async stop() {
      isStopping = true;
      interrupt();
      await within(STOP_WITHIN_MS, `${name} did not stop`, new AbortController(), (timeout) =>
        unlessAborted(outcome, timeout),
      );
    },
    signal(by) {
      if (by === 'SIGTERM') interrupt();
      else if (by === 'SIGHUP') reload();
      else refuse(by);
      return true;
    },
    kill: async () => refuse('SIGKILL'),
    usage: async () => refuse('measuring'),
    write: () => refuse('standard input'),
  };
}
