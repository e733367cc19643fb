import { execFile } from 'node:child_process';
import type { Clock, Logger } from '@quarry/runtime';
import { unlessAborted, within } from '../waiting.ts';

interface ServiceManagerDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  /** The process's environment: NOTIFY_SOCKET, WATCHDOG_USEC. */
  readonly environment: Readonly<Record<string, string | undefined>>;
  /** Must resolve within half of the watchdog's interval, or the daemon counts as stuck. */
  readonly isAlive: () => Promise<unknown>;
  readonly say?: (words: readonly string[]) => Promise<void>;
}

export type ServiceManager = ReturnType<typeof createServiceManager>;

/**
 * Sends the state of a unit with `Type=notify` to systemd (sd_notify(3)): ready, stopping, and alive if a watchdog is
 * set. Node has no unix datagram sockets, so `systemd-notify` sends it, which takes about 3 ms of CPU time. The unit
 * needs `NotifyAccess=all`. Without systemd this does nothing.
 */
export function createServiceManager(deps: ServiceManagerDeps) {
  const { clock, logger, environment, isAlive, say = systemdNotify } = deps;
  const hasSystemd = (environment.NOTIFY_SOCKET ?? '') !== '';
  let isStopping = false;
  const notify = async (...words: readonly string[]): Promise<void> => {
    if (!hasSystemd) return;
    await say(words).catch((error: unknown) => {
      logger.warn('cannot report the state of this daemon to systemd', { words: words.join(' '), error });
    });
  };
  const everyMs = Number(environment.WATCHDOG_USEC ?? '0') / 2000;
  const ping = async (): Promise<void> => {
    try {
      await within(clock, everyMs, undefined, (waiting) => unlessAborted(isAlive(), waiting));
      if (!isStopping) await notify('WATCHDOG=1');
    } catch (error) {
      logger.error('this daemon or its disk does not respond. If this continues, systemd restarts the daemon', {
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
      if (hasSystemd && everyMs > 0) watch();
    },
    async stopping(): Promise<void> {
      isStopping = true;
      await notify('STOPPING=1', 'STATUS=stopping');
    },
  };
}

function systemdNotify(words: readonly string[]): Promise<void> {
  return new Promise((resolve, reject) => {
    execFile('systemd-notify', words, { timeout: 5000 }, (error) => (error ? reject(error) : resolve()));
  });
}
