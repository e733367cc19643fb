import { isCodedError, printable } from '@quarry/runtime';
import type { LogFields, Logger } from '@quarry/runtime';
import { pino } from 'pino';
import type { Logger as PinoLogger } from 'pino';
import { unblockOutput } from '../common/daemon-output.ts';
import { isLoggingToJournal, withPriority } from '../common/journal.ts';
import type { Config } from '../config/config.ts';
import { redact, withoutSecrets } from './without-secrets.ts';

type Level = Config['log']['level'];

const LEVELS: readonly Level[] = ['debug', 'info', 'warn', 'error'];

/** The most recently created log, which reports uncaught exceptions. */
let processLog: PinoLogger | undefined;

/** A logger whose level can be changed at run time. The change also applies to its child loggers. */
export interface DaemonLog extends Logger {
  setLevel(level: Level): void;
}

/**
 * Creates a logger that writes to standard error, so that standard output carries only results. After this call, the
 * process never blocks on a slow reader of either stream. It drops lines instead, and counts them.
 */
export function createLog(options: Config['log']): DaemonLog {
  const { isTTY } = process.stderr;
  const isText = options.format === 'text' || (options.format === 'auto' && isTTY);
  const isJournal = isLoggingToJournal();
  const log = createLogTo(options.level, (line) => {
    const text = `${printable(isText ? asText(line) : line.trimEnd())}\n`;
    if (isJournal) process.stderr.write(withPriority((JSON.parse(line) as { level: Level }).level, text));
    // On a terminal, the log line overwrites the progress bar, which is then redrawn below it.
    else process.stderr.write(isTTY ? `\r\u001b[K${text}` : text);
  });
  unblockOutput((lines) => log.unfiltered.warn({ lines }, 'dropped log lines because the log reader was too slow'));
  if (!processLog) process.on('uncaughtExceptionMonitor', logAndExit);
  processLog = log.unfiltered;
  return log;
}

/** Creates a logger that passes each entry to `write` as a line of JSON. */
export function createLogTo(
  initialLevel: Level,
  write: (line: string) => void,
): DaemonLog & { readonly unfiltered: PinoLogger } {
  let least = LEVELS.indexOf(initialLevel);
  const isOn = (level: Level): boolean => LEVELS.indexOf(level) >= least;
  const unfiltered = pino(
    {
      level: 'debug',
      base: null,
      timestamp: pino.stdTimeFunctions.isoTime,
      formatters: { level: (label) => ({ level: label }) },
    },
    { write },
  );
  return { ...wrap(unfiltered, isOn), unfiltered, setLevel: (level) => void (least = LEVELS.indexOf(level)) };
}

/** Node.js would otherwise print the error itself, and block on a slow reader. */
function logAndExit(error: Error): void {
  if (process.listenerCount('uncaughtException') > 0) return;
  processLog?.error(fieldsOf({ error }), 'exiting because of an unexpected error');
  process.exit(1);
}

function wrap(log: PinoLogger, isOn: (level: Level) => boolean): Logger {
  // Process the fields only if the level is enabled, because a busy node produces thousands of debug lines per second.
  const write =
    (level: Level) =>
    (message: string, fields?: LogFields): void =>
      isOn(level) ? log[level](fieldsOf(fields), redact(message)) : undefined;
  return {
    debug: write('debug'),
    info: write('info'),
    warn: write('warn'),
    error: write('error'),
    child: (fields) => wrap(log.child(fieldsOf(fields)), isOn),
  };
}

/**
 * Serializes errors and redacts secrets. An Error has no enumerable properties, so it would otherwise be logged as {}.
 */
function fieldsOf(fields: LogFields = {}): Record<string, unknown> {
  const displayed = Object.entries(fields).map(([key, value]) => [
    key,
    value instanceof Error ? readable(value) : value,
  ]);
  return withoutSecrets(Object.fromEntries(displayed)) as Record<string, unknown>;
}

function readable(error: Error): unknown {
  return isCodedError(error) ? error.toJSON() : { message: error.message, stack: error.stack };
}

function asText(line: string): string {
  const { time, level, msg, ...fields } = JSON.parse(line) as Record<string, unknown>;
  const rest = Object.entries(fields).map(
    ([key, value]) => `${key}=${typeof value === 'string' ? value : JSON.stringify(value)}`,
  );
  return `${String(time).slice(11, 23)} ${String(level).padEnd(5)} ${[msg, ...rest].join(' ')}`;
}
