import type { Cli, Session } from '../cli/feature-cli.ts';
import * as api from '../control/control-api.ts';
import { codesOf } from '../daemon-error.ts';
import { showHealth } from '../features/doctor/api.ts';
import { isTimeout, within } from '../waiting.ts';
import { statusLine, statusText } from './status-text.ts';
import type { StatusReport } from './status-text.ts';

/** Glance may be slow to answer a health check. */
const HEALTH_MS = 3000;
const REDRAW_MS = 1000;
/** Interval of `--watch` if the output is a file or a pipe. */
const LINE_MS = 10_000;

/** Adds `status`: health, current work, savings of today and problems of a daemon. */
export function addStatus(cli: Cli): void {
  const command = cli.program
    .command('status')
    .description('show the health of this host, what it does now, and what it saved today')
    .option('--watch', 'update it every second, until Ctrl-C')
    .option('--verbose', 'also show addresses, limits and the other hosts')
    .option('--metrics', 'show Prometheus metrics instead')
    .addHelpText('after', '\nExamples:\n  quarry status\n  quarry status --watch');
  cli.run(command, async (session, options: { watch?: boolean; verbose?: boolean; metrics?: boolean }) => {
    const { send, terminal, clock, signal } = session;
    if (options.metrics) return terminal.result(await send(api.showMetrics), (text) => text.trimEnd());
    const toText = (report: StatusReport): string => statusText(report, { isVerbose: options.verbose === true });
    if (!options.watch) {
      const report = await readStatus(session);
      return terminal.result(report.status, () => toText(report));
    }
    try {
      for (;;) {
        const report = await readStatus(session);
        const time = new Date(clock.wallMs()).toISOString().slice(0, 19);
        if (terminal.canRedraw) terminal.redraw(toText(report));
        else terminal.result(report.status, () => `${time}Z ${statusLine(report)}`);
        await clock.sleep(terminal.canRedraw ? REDRAW_MS : LINE_MS, { signal });
      }
    } catch (error) {
      if (!signal.aborted) throw error; // Ctrl-C is the usual end
    }
  });
}

/** Reads the status, and for people also the result of the health checks. */
async function readStatus({ send, terminal, clock, signal }: Session): Promise<StatusReport> {
  const status = await send(api.showStatus);
  if (terminal.isJson) return { status, health: undefined };
  try {
    return { status, health: await within(clock, HEALTH_MS, signal, (waiting) => send(showHealth, {}, waiting)) };
  } catch (error) {
    // a command such as `quarry doctor --verify` answers on the socket while it runs, but has no health checks
    if (isTimeout(error) || codesOf(error).includes('CONTROL_NO_ROUTE')) return { status, health: undefined };
    throw error;
  }
}
