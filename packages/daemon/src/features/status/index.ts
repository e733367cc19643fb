/** `quarry status`: shows a daemon's health, current activity, savings for today and problems. */
import { errorCode, isTimeout, printableData, within, type Abortable } from '@quarry/runtime';
import { summaryPaths, type Overview } from '@quarry/summaries';
import type { Cli, Session } from '../../cli/feature-cli.ts';
import { findPassthrough } from '../../cli/find-passthrough.ts';
import { outputFailed } from '../../cli/standard-streams.ts';
import type { DaemonStatus } from '../../common/call-types.ts';
import * as api from '../../control/control-api.ts';
import { query } from '../../control/control-call.ts';
import { ControlError } from '../../control/control-error.ts';
import type { Feature } from '../../node/node.ts';
import { statusLine, statusText, type StatusReport } from './status-text.ts';

/**
 * How long to wait for the health checks, which is enough even if Glance is slow. `--watch` uses a shorter timeout, and
 * shows late results in a later refresh.
 */
const HEALTH_MS = 12_000;
const WATCHED_HEALTH_MS = 3000;
const REDRAW_MS = 1000;
/** Refresh interval of `--watch` when the output is a file or a pipe. */
const LINE_MS = 10_000;

const showOverview = query<Overview>(summaryPaths.overview);

export const hostStatus: Feature = {
  name: 'status',
  addCommands,
  async open(node) {
    const { connectStatus } = await import('./connect-status.ts');
    connectStatus(node);
  },
};

function addCommands(cli: Cli): void {
  const command = cli.program
    .command('status')
    .description("Show this host's health, current activity and today's savings")
    .option('--watch', 'Refresh every second until Ctrl-C')
    .option('--verbose', 'Also show addresses, limits and the other hosts')
    .option('--metrics', 'Print Prometheus metrics instead')
    .addHelpText('after', '\nExamples:\n  quarry status\n  quarry status --watch');
  cli.run(command, async (session, options: { watch?: boolean; verbose?: boolean; metrics?: boolean }) => {
    const { send, terminal, clock } = session;
    if (options.metrics) {
      const text = await send(api.showMetrics);
      return terminal.result(text, () => text.trimEnd());
    }
    const toText = (report: StatusReport): string =>
      statusText(printableData(report), { isVerbose: options.verbose === true });
    if (!options.watch) {
      const report = await readStatus(session, HEALTH_MS);
      return terminal.result(report.status, () => toText(report));
    }
    const signal = AbortSignal.any([session.signal, outputFailed]);
    try {
      for (;;) {
        const report = await readStatus(session, WATCHED_HEALTH_MS);
        const time = new Date(clock.wallMs()).toISOString().slice(0, 19);
        if (terminal.canRedraw) terminal.redraw(toText(report));
        else terminal.result(report.status, () => `${time}Z ${statusLine(printableData(report))}`);
        await clock.sleep(terminal.canRedraw ? REDRAW_MS : LINE_MS, { signal });
      }
    } catch (error) {
      if (!signal.aborted) throw error; // Ctrl-C is the normal way to exit
    }
  });
}

/**
 * Requests the daemon's status. If the node cannot respond, the error also explains how Nova's requests are being
 * handled.
 */
async function requestStatus(session: Session): Promise<DaemonStatus> {
  const passthrough = await findPassthrough(session);
  if (!passthrough) return await session.send(api.showStatus);
  const { message, advice } = passthrough.finding;
  const explained = new ControlError('CONTROL_NO_DAEMON', message, { details: { lines: [advice] } });
  if (!passthrough.canQueryNode) throw explained;
  return await session.send(api.showStatus).catch((error: unknown) => {
    throw errorCode(error) === 'CONTROL_NO_DAEMON' ? explained : error;
  });
}

/** Reads the status and, for text output, the health check results and the waiting downloads on other hosts. */
async function readStatus(session: Session, timeoutMs: number): Promise<StatusReport> {
  const { send, terminal, clock, signal } = session;
  const status = await requestStatus(session);
  if (terminal.isJson) return { status, health: undefined };
  const unlessLate = <T>(call: (options: Abortable) => Promise<T>): Promise<T | undefined> =>
    within(clock, timeoutMs, signal, call).catch((error: unknown) => {
      if (isTimeout(error)) return undefined;
      throw error;
    });
  const [health, overview] = await Promise.all([
    unlessLate((options) => send(api.showHealth, {}, options)),
    status.role === 'seeder' ? unlessLate((options) => send(showOverview, {}, options)) : undefined,
  ]);
  const others = overview?.hosts.filter(({ host }) => host !== status.host) ?? [];
  return { status, health, waitingElsewhere: others.reduce((sum, { downloads }) => sum + (downloads.waiting ?? 0), 0) };
}
