/** What the daemon exchanges with systemd: its state, the priority of log lines, and sockets that already listen. */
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
  let [isStopping, isWatching] = [false, false];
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
    /** Asks for `drainMs` to finish transfers. The unit may allow less: a downgrade installs the older unit first. */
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

/** A listening socket that systemd passed to this process. */
interface InheritedSocket {
  readonly fd: number;
  /** `FileDescriptorName=` of its unit; `unknown` where none was given. */
  readonly name: string;
}

const FIRST_FD = 3;
const MAX_SOCKETS = 64;

/**
 * The sockets that systemd passes, sd_listen_fds(3): `LISTEN_FDS` of them from descriptor 3 on, if `LISTEN_PID` is this
 * process. Otherwise the variables were meant for another process, and the descriptors may be anything.
 */
export function parseListenFds(
  environment: Readonly<Record<string, string | undefined>>,
  pid: number,
): readonly InheritedSocket[] {
  const { LISTEN_PID, LISTEN_FDS, LISTEN_FDNAMES } = environment;
  if (LISTEN_PID !== String(pid) || LISTEN_FDS === undefined || !/^\d{1,3}$/.test(LISTEN_FDS)) return [];
  const count = Math.min(Number(LISTEN_FDS), MAX_SOCKETS);
  const names = LISTEN_FDNAMES?.split(':') ?? [];
  return Array.from({ length: count }, (_, i) => ({ fd: FIRST_FD + i, name: names[i] || 'unknown' }));
}

/** Finds a socket by its name. A single socket without a name matches every name. */
export function findInheritedSocket(sockets: readonly InheritedSocket[], name: string): InheritedSocket | undefined {
  const named = sockets.find((socket) => socket.name === name);
  if (named) return named;
  const [only] = sockets;
  return sockets.length === 1 && only?.name === 'unknown' ? only : undefined;
}
