/** What the daemon exchanges with systemd: its state, and the priority of log lines. */
import { execFile } from 'node:child_process';
import { fstatSync } from 'node:fs';
import { unlessAborted, within } from '@quarry/runtime';
import type { Clock, Logger } from '@quarry/runtime';

interface ServiceManagerDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  /** The process's environment: NOTIFY_SOCKET, WATCHDOG_USEC. */
  readonly environment: Readonly<Record<string, string | undefined>>;
  /** Must resolve within half of the watchdog's interval, or the daemon counts as stuck. */
  readonly isAlive: () => Promise<unknown>;
  readonly sendState?: (words: readonly string[]) => Promise<void>;
}

/** Time that a daemon gets to close after its drain. */
const CLOSE_MS = 60_000;

export type ServiceManager = ReturnType<typeof createServiceManager>;

/**
 * Sends the state of a unit with `Type=notify` to systemd (sd_notify(3)): ready, stopping, and alive if a watchdog is
 * set. Node has no unix datagram sockets, so `systemd-notify` sends it, which takes about 3 ms of CPU time. The unit
 * needs `NotifyAccess=all`. Without systemd this does nothing.
 */
export function createServiceManager(deps: ServiceManagerDeps) {
  const { clock, logger, environment, isAlive, sendState = systemdNotify } = deps;
  const hasSystemd = (environment.NOTIFY_SOCKET ?? '') !== '';
  let isStopping = false;
  let isWatching = false;
  const notify = async (...words: readonly string[]): Promise<void> => {
    if (!hasSystemd) return;
    await sendState(words).catch((error: unknown) => {
      logger.warn('cannot report the state of this daemon to systemd', { words: words.join(' '), error });
    });
  };
  const everyMs = Number(environment.WATCHDOG_USEC ?? '0') / 2000;
  const ping = async (): Promise<void> => {
    try {
      await within(clock, everyMs, undefined, (options) => unlessAborted(isAlive(), options));
      if (!isStopping) await notify('WATCHDOG=1');
    } catch (error) {
      logger.error('this daemon does not respond. If this continues, systemd restarts the daemon', {
        error,
      });
    }
  };
  const watch = (): void => {
    if (isStopping) return;
    clock.after(everyMs, () => void ping().then(watch));
  };
  return {
    /** Reports that the daemon answers requests, and starts the messages for the watchdog. */
    async ready(status: string): Promise<void> {
      await notify('--ready', `--status=${status}`);
      if (hasSystemd && everyMs > 0 && !isWatching) watch();
      isWatching = true;
    },
    /** Asks for `drainMs` to finish transfers. The unit allows less, so that it ends a frozen daemon soon. */
    async stopping(drainMs = 0): Promise<void> {
      isStopping = true;
      const extension = drainMs > 0 ? [`EXTEND_TIMEOUT_USEC=${Math.ceil(drainMs + CLOSE_MS) * 1000}`] : [];
      await notify('STOPPING=1', 'STATUS=stopping', ...extension);
    },
  };
}

function systemdNotify(words: readonly string[]): Promise<void> {
  return new Promise((resolve, reject) => {
    execFile('systemd-notify', words, { timeout: 5000 }, (error) => (error ? reject(error) : resolve()));
  });
}

/** The priorities of syslog(3). */
const PRIORITIES = { debug: 7, info: 6, warn: 4, error: 3 } as const;

/**
 * Whether standard error is the journal. `JOURNAL_STREAM` names its device and inode (systemd.exec(5)), because a child
 * with another standard error inherits the variable, too.
 */
export function isLoggingToJournal(): boolean {
  const stream = process.env.JOURNAL_STREAM;
  if (stream === undefined) return false;
  const { dev, ino } = fstatSync(2, { bigint: true });
  return stream === `${dev}:${ino}`;
}

/** Begins each line with the priority, which the journal removes and `journalctl -p` selects by (sd-daemon(3)). */
export function withPriority(level: keyof typeof PRIORITIES, text: string): string {
  return text.replaceAll(/(?<=^|\n)(?=[^\n])/g, `<${PRIORITIES[level]}>`);
}
