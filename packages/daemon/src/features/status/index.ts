/** `quarry status`: shows a daemon's health, current activity, savings for today and problems. */
import { errorCode, printableData } from '@quarry/runtime';
import { summaryPaths, type HealthSummary, type Overview } from '@quarry/summaries';
import type { Cli, Session } from '../../cli/feature-cli.ts';
import { findPassthrough } from '../../cli/find-passthrough.ts';
import { outputFailed } from '../../cli/standard-streams.ts';
import type { DaemonStatus } from '../../common/call-types.ts';
import * as api from '../../control/control-api.ts';
import { query } from '../../control/control-call.ts';
import { ControlError } from '../../control/control-error.ts';
import type { Feature } from '../../node/node.ts';
import { statusLine, statusText, type StatusReport } from './status-text.ts';

const REDRAW_MS = 1000;
/** Refresh interval of `--watch` when the output is a file or a pipe. */
const LINE_MS = 10_000;

/** With `wait=false`, returns the latest results instead of waiting for checks, which take seconds if Glance is slow. */
const showHealth = query<HealthSummary, { wait: string }>(summaryPaths.health);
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
    .description("Show this host's health and activity, and on a seeder the cluster's savings")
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
      const report = await readStatus(session, { waitsForChecks: true });
      return terminal.result(toJson(report), () => toText(report));
    }
    const signal = AbortSignal.any([session.signal, outputFailed]);
    try {
      for (let isFirst = true; ; isFirst = false) {
        const report = await readStatus(session, { waitsForChecks: isFirst });
        const time = new Date(clock.wallMs()).toISOString().slice(0, 19);
        if (terminal.canRedraw) terminal.redraw(toText(report));
        else terminal.result(toJson(report), () => `${time}Z ${statusLine(printableData(report))}`);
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

function toJson({ status, savings, health }: StatusReport): object {
  return { ...status, savings, problems: health.findings.filter(({ level }) => level !== 'ok') };
}

/** Reads the status, the problems and, on a seeder, the waiting downloads on other hosts. */
async function readStatus(session: Session, { waitsForChecks }: { waitsForChecks: boolean }): Promise<StatusReport> {
  const { send } = session;
  const status = await requestStatus(session);
  const [health, overview] = await Promise.all([
    send(showHealth, { wait: String(waitsForChecks) }),
    status.role === 'seeder' ? send(showOverview) : undefined,
  ]);
  const others = overview?.hosts.filter(({ host }) => host !== status.host) ?? [];
  return {
    status,
    savings: overview?.savings,
    health,
    waitingElsewhere: others.reduce((sum, { downloads }) => sum + (downloads.waiting ?? 0), 0),
  };
}
