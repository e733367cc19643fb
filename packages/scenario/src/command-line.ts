/**
 * Command-line helpers shared by `npm run simulate` and `npm run storm`: option parsing, progress output, exit codes
 * and Ctrl-C handling.
 */
import { isCodedError, parseRate } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
import { parseScale } from './expand/expand-scenario.ts';
import { scenarioNames } from './format/load-scenario.ts';
import { ScenarioError } from './format/scenario.ts';

/** docs/reference/errors.md is generated from this table. */
export const exitCodes = {
  ok: { code: 0, doc: 'no data was corrupt, no invariant was violated, and every download that could complete did' },
  broken: {
    code: 1,
    doc: 'data was corrupt, an invariant was violated, a download did not complete, or the program failed',
  },
  usage: { code: 2, doc: 'invalid argument or scenario, unusable file, missing root privileges, or missing program' },
  interrupted: { code: 130, doc: 'stopped by Ctrl-C or SIGTERM, after cleaning up' },
} as const;

/** Results are written to `out`, and all other output to `err`. */
export interface CommandContext {
  readonly out: { write(text: string): unknown };
  readonly err: { write(text: string): unknown; readonly isTTY?: boolean; readonly columns?: number };
  readonly clock: Clock;
  readonly signal: AbortSignal;
}

/**
 * Runs the program and sets the process exit code. The first Ctrl-C or SIGTERM starts a graceful shutdown, and a second
 * one exits immediately.
 */
export async function runProgram(program: (signal: AbortSignal) => Promise<number>): Promise<void> {
  const stop = new AbortController();
  for (const name of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) {
    process.on(name, () => {
      if (stop.signal.aborted) process.exit(exitCodes.interrupted.code);
      stop.abort(new Error(`stopped by ${name}`));
    });
  }
  // EPIPE is not an error: it only means that the reader closed the pipe, as in `... | head`.
  process.stdout.on('error', (error: NodeJS.ErrnoException) =>
    process.exit(error.code === 'EPIPE' ? exitCodes.ok.code : exitCodes.broken.code),
  );
  process.exitCode = await program(stop.signal);
}

/**
 * Prints an error and returns the matching exit code. Commander errors are not printed, because Commander has already
 * printed them. `failures` lists the error codes that indicate a failed run rather than a usage error.
 */
export function reportError(
  name: string,
  error: unknown,
  { err, signal }: Pick<CommandContext, 'err' | 'signal'>,
  failures: readonly string[] = [],
): number {
  if (error instanceof Error && 'exitCode' in error)
    return error.exitCode === 0 ? exitCodes.ok.code : exitCodes.usage.code;
  if (signal.aborted) {
    err.write(`${name}: stopped before completion, so there are no results.\n`);
    return exitCodes.interrupted.code;
  }
  if (isCodedError(error)) {
    err.write(`${name}: ${error.message} [${error.code}]\n`);
    return failures.includes(error.code) ? exitCodes.broken.code : exitCodes.usage.code;
  }
  err.write(`${name}: ${error instanceof Error ? (error.stack ?? error.message) : String(error)}\n`);
  return exitCodes.broken.code;
}

/**
 * A progress line that is redrawn in place, with notes printed above it. If standard error is not a terminal, only the
 * notes are printed.
 */
export interface ProgressLine {
  draw(text: string): void;
  note(text: string): void;
  end(): void;
}

const REDRAW_MS = 100;

export function createProgressLine({ err, clock }: Pick<CommandContext, 'err' | 'clock'>): ProgressLine {
  let drawnAtMs = -Infinity;
  let isDrawn = false;
  const end = (): void => {
    if (isDrawn) err.write('\r\u001b[K');
    isDrawn = false;
  };
  return {
    draw(text) {
      if (err.isTTY !== true || clock.now() - drawnAtMs < REDRAW_MS) return;
      drawnAtMs = clock.now();
      isDrawn = true;
      err.write(`\r\u001b[K${text.slice(0, (err.columns ?? 80) - 1)}`);
    },
    note(text) {
      end();
      err.write(`${text}\n`);
    },
    end,
  };
}

/** Formats the built-in scenarios for `--list`. */
export function scenarioList(isJson: boolean): string {
  const scenarios = scenarioNames();
  if (isJson) return `${JSON.stringify(scenarios)}\n`;
  const width = Math.max(...scenarios.map(({ name }) => name.length)) + 2;
  return scenarios.map(({ name, about }) => `${name.padEnd(width)}${about}\n`).join('');
}

/** Formats a link rate the way network hardware is labeled, such as `25 Gbit/s`. */
export function formatLinkRate(bytesPerSecond: number): string {
  if (bytesPerSecond === Infinity) return 'an unlimited rate';
  const mbits = Number(((bytesPerSecond * 8) / 1e6).toPrecision(4));
  return mbits < 1000 ? `${mbits} Mbit/s` : `${mbits / 1000} Gbit/s`;
}

function bad(text: string, description: string): ScenarioError {
  return new ScenarioError('SCENARIO_BAD_VALUE', `${JSON.stringify(text)} must be ${description}`);
}

/** Returns a parser for an integer option in the given inclusive range. */
export function wholeNumber(least: number, most: number): (text: string) => number {
  return (text) => {
    const value = /^\d+$/.test(text) ? Number(text) : Number.NaN;
    if (value >= least && value <= most) return value;
    throw bad(text, `an integer from ${least} to ${most}`);
  };
}

/** Parses `--seed`. */
export const seedNumber: (text: string) => number = wholeNumber(0, 2 ** 32 - 1);

/** Parses `--link` into bytes per second. `file` selects the rate in the scenario file. */
export function linkRate(text: string): number | 'file' {
  if (text === 'file') return text;
  const rate = parseRate(text);
  if (rate === undefined || rate === Infinity) throw bad(text, 'a rate such as 20Mbit/s');
  return rate;
}

/** Parses `--scale`. */
export function imageScale(text: string): number {
  const part = parseScale(text);
  if (part === undefined) throw bad(text, 'a positive fraction such as 1/32 or 0.25');
  return part;
}
