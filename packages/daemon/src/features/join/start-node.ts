import { codesOf } from '@quarry/runtime';
import { CliError } from '../../cli/cli-error.ts';
import type { Session } from '../../cli/feature-cli.ts';
import type { DaemonStatus } from '../../common/call-types.ts';
import { packagedConfig } from '../../config/config-files.ts';
import { novaSectionOf } from '../../config/nova-section.ts';
import { showStatus } from '../../control/control-api.ts';
import { hasService, NODE_SERVICE, startNovaServices, startService } from './start-services.ts';

/** How long to wait for the newly started daemon to connect to a seeder. */
const CONNECTED_WITHIN_MS = 15_000;

interface Joined {
  readonly file: string;
  readonly isChanged: boolean;
  readonly needsWriter: boolean;
  readonly warnings: readonly string[];
}

/** Starts the daemon as a systemd service if possible, and otherwise runs it in this process until it is stopped. */
export async function startNode(session: Session, joined: Joined): Promise<void> {
  const { terminal } = session;
  const { file, isChanged, needsWriter, warnings } = joined;
  const isRunning = (await findStatus(session)) !== undefined;
  if (file === packagedConfig.node && (await hasService())) {
    terminal.note(`Starting ${NODE_SERVICE} ...`);
    await startService({ isRestart: isRunning && isChanged });
    if (needsWriter) await startNovaServices(session, novaSectionOf(session.configIn(file)).writer);
  } else if (isRunning && isChanged) {
    throw new CliError(
      'CLI_INCOMPLETE',
      'the configuration has changed: restart the daemon on this host. To run a second node instead, give it its own --data and --config',
    );
  } else if (!isRunning) {
    terminal.note('This host has joined the cluster. The daemon will run in this terminal until you press Ctrl-C.');
    return await session.runDaemon({ role: 'node', readConfig: () => session.configIn(file) });
  }
  const status = await waitForPeer(session);
  terminal.result(
    { nodeId: status.nodeId, members: status.members, ...(warnings.length > 0 && { warnings }) },
    () => `This host has joined the cluster, which now has ${status.members} hosts.`,
  );
}

async function waitForPeer(session: Session): Promise<DaemonStatus> {
  const { clock, signal } = session;
  const untilMs = clock.now() + CONNECTED_WITHIN_MS;
  for (;;) {
    const status = await findStatus(session);
    if (status && status.members > 1) return status;
    if (clock.now() > untilMs)
      throw new CliError(
        'CLI_INCOMPLETE',
        'the daemon started, but has not connected to another host yet: run "quarry doctor"',
      );
    await clock.sleep(200, { signal });
  }
}

/** Resolves to undefined if no daemon is running on this host. */
export async function findStatus({ send }: Session): Promise<DaemonStatus | undefined> {
  return await send(showStatus).catch((error: unknown) => {
    if (codesOf(error).includes('CONTROL_NO_DAEMON')) return undefined;
    throw error;
  });
}
