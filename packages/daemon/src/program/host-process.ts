import { hostname } from 'node:os';
import { systemClock } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';
import { createLog } from '../cli/log.ts';
import type { DaemonLog } from '../cli/log.ts';
import { skipOutputCheck } from '../cli/standard-streams.ts';
import type { TerminalStreams } from '../cli/terminal.ts';
import type { Config } from '../config/config.ts';

/** What a command takes from the process that runs it. The rig supplies its own, to run many daemons in one process. */
export interface HostProcess extends TerminalStreams {
  readonly clock: Clock;
  readonly hostName: string;
  readonly createLog: (options: Config['log']) => DaemonLog;
  /** Keeps the process running after uncaught exceptions and failed writes to standard output. */
  readonly surviveErrors: (onError: (error: Error) => void) => void;
  readonly onReloadRequest: (reload: () => void) => void;
}

export function thisProcess(): HostProcess {
  return {
    clock: systemClock,
    hostName: hostname(),
    out: process.stdout,
    err: process.stderr,
    createLog,
    surviveErrors(onError) {
      skipOutputCheck();
      process.removeAllListeners('uncaughtException').on('uncaughtException', onError);
    },
    onReloadRequest(reload) {
      // In a terminal, SIGHUP terminates the daemon as usual.
      if (!process.stderr.isTTY) process.on('SIGHUP', reload);
    },
  };
}
