/** systemd integration: service state notifications and log line priorities. */
import { execFile } from 'node:child_process';
import { fstatSync } from 'node:fs';
import { unlessAborted, within } from '@quarry/runtime';
import type { Clock, Logger } from '@quarry/runtime';

interface ServiceManagerDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  /** The process environment, from which NOTIFY_SOCKET and WATCHDOG_USEC are read. */
  readonly environment: Readonly<Record<string, string | undefined>>;
  /** Must resolve within half the watchdog interval, or the daemon is considered hung. */
  readonly isAlive: () => Promise<unknown>;
  readonly sendState?: (words: readonly string[]) => Promise<void>;
}

/** The time allowed for the daemon to shut down after draining. */
const CLOSE_MS = 60_000;

export type ServiceManager = ReturnType<typeof createServiceManager>;

/**
 * Reports the state of a `Type=notify` unit to systemd (sd_notify(3)): ready, stopping, and keep-alive pings if a
 * watchdog is configured. Node.js does not support Unix datagram sockets, so each message is sent by running
 * `systemd-notify`, which costs about 3 ms of CPU time and requires `NotifyAccess=all` in the unit. Does nothing when
 * not running under systemd.
 */
export function createServiceManager(deps: ServiceManagerDeps) {
  const { clock, logger, environment, isAlive, sendState = systemdNotify } = deps;
  const hasSystemd = (environment.NOTIFY_SOCKET ?? '') !== '';
  let isStopping = false;
  let isWatching = false;
  const notify = async (...words: readonly string[]): Promise<void> => {
    if (!hasSystemd) return;
    await sendState(words).catch((error: unknown) => {
      logger.warn("cannot report the daemon's state to systemd", { words: words.join(' '), error });
    });
  };
  const everyMs = Number(environment.WATCHDOG_USEC ?? '0') / 2000;
  const ping = async (): Promise<void> => {
    try {
      await within(clock, everyMs, undefined, (options) => unlessAborted(isAlive(), options));
      if (!isStopping) await notify('WATCHDOG=1');
    } catch (error) {
      logger.error('the daemon is unresponsive; systemd will restart it if this continues', {
        error,
      });
    }
  };
  const watch = (): void => {
    if (isStopping) return;
    clock.after(everyMs, () => void ping().then(watch));
  };
  return {
    /** Reports that the daemon is serving requests, and starts the watchdog pings. */
    async ready(status: string): Promise<void> {
      await notify('--ready', `--status=${status}`);
      if (hasSystemd && everyMs > 0 && !isWatching) watch();
      isWatching = true;
    },
    /**
     * Reports that the daemon is stopping, and requests `drainMs` of extra time to finish transfers. The unit's own
     * stop timeout is shorter, so that a frozen daemon is killed promptly.
     */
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

/** The priority levels from syslog(3). */
const PRIORITIES = { debug: 7, info: 6, warn: 4, error: 3 } as const;

/**
 * Whether stderr is connected to the journal. This compares the device and inode in `JOURNAL_STREAM` (systemd.exec(5)),
 * because a child process with a different stderr also inherits the variable.
 */
export function isLoggingToJournal(): boolean {
  const stream = process.env.JOURNAL_STREAM;
  if (stream === undefined) return false;
  const { dev, ino } = fstatSync(2, { bigint: true });
  return stream === `${dev}:${ino}`;
}

/**
 * Prefixes each line with its priority. The journal strips the prefix, and `journalctl -p` filters by it
 * (sd-daemon(3)).
 */
export function withPriority(level: keyof typeof PRIORITIES, text: string): string {
  return text.replaceAll(/(?<=^|\n)(?=[^\n])/g, `<${PRIORITIES[level]}>`);
}
