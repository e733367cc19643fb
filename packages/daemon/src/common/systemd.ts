import { unlessAborted, within } from '@quarry/runtime';
import type { Clock, Logger } from '@quarry/runtime';
import { notifySystemd } from '@quarry/runtime/linux';

interface ServiceManagerDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  /** The process environment, from which NOTIFY_SOCKET and WATCHDOG_USEC are read. */
  readonly environment: Readonly<Record<string, string | undefined>>;
  /** Must resolve within half the watchdog interval, or the daemon is considered hung. */
  readonly isAlive: () => Promise<unknown>;
  readonly sendState?: (address: string, message: string) => void;
}

/** The time allowed for the daemon to shut down after draining. */
const CLOSE_MS = 60_000;

export type ServiceManager = ReturnType<typeof createServiceManager>;

/**
 * Reports the state of a `Type=notify` unit to systemd (sd_notify(3)): ready, stopping, and keep-alive pings if a
 * watchdog is configured. Does nothing when not running under systemd.
 */
export function createServiceManager(deps: ServiceManagerDeps) {
  const { clock, logger, environment, isAlive, sendState = notifySystemd } = deps;
  const address = environment.NOTIFY_SOCKET ?? '';
  let isStopping = false;
  let isWatching = false;
  const notify = (...words: readonly string[]): void => {
    try {
      if (address !== '') sendState(address, words.join('\n'));
    } catch (error) {
      logger.warn("cannot report the daemon's state to systemd", { words: words.join(' '), error });
    }
  };
  const everyMs = Number(environment.WATCHDOG_USEC ?? '0') / 2000;
  const ping = async (): Promise<void> => {
    try {
      await within(clock, everyMs, undefined, (options) => unlessAborted(isAlive(), options));
      if (!isStopping) notify('WATCHDOG=1');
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
    ready(status: string): void {
      notify('READY=1', `STATUS=${status}`);
      if (address !== '' && everyMs > 0 && !isWatching) watch();
      isWatching = true;
    },
    /**
     * Reports that the daemon is stopping, and requests `drainMs` of extra time to finish transfers. The unit's own
     * stop timeout is shorter, so that a frozen daemon is killed promptly.
     */
    stopping(drainMs = 0): void {
      isStopping = true;
      const extension = drainMs > 0 ? [`EXTEND_TIMEOUT_USEC=${Math.ceil(drainMs + CLOSE_MS) * 1000}`] : [];
      notify('STOPPING=1', 'STATUS=stopping', ...extension);
    },
  };
}
