import type { Command } from 'commander';
import type { CliContext } from '../cli/feature-cli.ts';
import * as api from '../control/control-api.ts';
import type { ControlClient } from '../control/control-client.ts';
import { codesOf } from '../daemon-error.ts';
import { showHealth } from '../features/doctor/api.ts';
import { addClientFlags, clientOf } from './client-of.ts';
import { statusLine, statusText } from './status-text.ts';
import type { StatusReport } from './status-text.ts';

/** Glance may be slow to answer a health check. */
const HEALTH_MS = 3000;
const REDRAW_MS = 1000;
/** Interval of `--watch` if the output is a file or a pipe. */
const LINE_MS = 10_000;

/** Adds `status`: health, current work, savings of today and problems of a daemon. */
export function addStatus(program: Command, context: CliContext): void {
  const command = program
    .command('status')
    .description('show the health of this host, what it does now, and what it saved today')
    .option('--watch', 'update it every second, until Ctrl-C')
    .option('--verbose', 'also show addresses, limits and the other hosts')
    .option('--metrics', 'show Prometheus metrics instead')
    .addHelpText('after', '\nExamples:\n  quarry status\n  quarry status --watch');
  addClientFlags(command).action(async () => {
    const options = command.opts<{ watch?: boolean; verbose?: boolean; metrics?: boolean }>();
    const client = await clientOf(command);
    const terminal = context.terminal();
    if (options.metrics) return terminal.result(await client.call(api.showMetrics), (text) => text.trimEnd());
    const read = (): Promise<StatusReport> => readStatus(client, context, terminal.isJson);
    const toText = (report: StatusReport): string => statusText(report, { isVerbose: options.verbose === true });
    if (!options.watch) {
      const report = await read();
      return terminal.result(report.status, () => toText(report));
    }
    try {
      for (;;) {
        const report = await read();
        const time = new Date(context.clock.wallMs()).toISOString().slice(0, 19);
        if (terminal.canRedraw) terminal.redraw(toText(report));
        else terminal.result(report.status, () => `${time}Z ${statusLine(report)}`);
        await context.clock.sleep(terminal.canRedraw ? REDRAW_MS : LINE_MS, { signal: context.signal });
      }
    } catch (error) {
      if (!context.signal.aborted) throw error; // Ctrl-C is the usual end
    }
  });
}

/** Reads the status, and for people also the result of the health checks. */
async function readStatus(
  client: ControlClient,
  { clock, signal }: CliContext,
  isJson: boolean,
): Promise<StatusReport> {
  const status = await client.call(api.showStatus, {}, { signal });
  if (isJson) return { status, health: undefined };
  const late = new AbortController();
  const cancel = clock.after(HEALTH_MS, () => late.abort());
  try {
    return { status, health: await client.call(showHealth, {}, { signal: AbortSignal.any([signal, late.signal]) }) };
  } catch (error) {
    // a command such as `quarry doctor --verify` answers on the socket while it runs, but has no health checks
    if (late.signal.aborted || codesOf(error).includes('CONTROL_NO_ROUTE')) return { status, health: undefined };
    throw error;
  } finally {
    cancel();
  }
}
