import { backoffMs, codesOf, createLifecycle, isCodedError, isDiskFault, messageOf } from '@quarry/runtime';
import type { Lifecycle } from '@quarry/runtime';
import type { CliContext } from '../cli/feature-cli.ts';
import { DaemonError } from '../common/daemon-error.ts';
import { controlSockets, makeFallbackDirectory } from '../common/fallback-path.ts';
import type { ServiceManager } from '../common/systemd.ts';
import type { Warnings } from '../common/warnings.ts';
import type { RunningDaemon, StartOptions } from '../compose.ts';
import type { Config } from '../config/config.ts';
import { showStatus } from '../control/control-api.ts';
import { routeOf } from '../control/control-call.ts';
import type { OpenGatewayOptions } from '../gateway/open-gateway.ts';
import { ownAsRoot, refusePlantedLinks, whileLocked } from './data-directory.ts';

export interface GatewayStartOptions extends Omit<StartOptions, 'gateway'>, OpenGatewayOptions {
  readonly service: ServiceManager;
  readonly warnings: Warnings;
}

/** If startup takes longer than this, the daemon reports that it is waiting for the disk. */
const SLOW_START_MS = 30_000;
const MAX_PAUSE_MS = 5000;
const WAITING = 'Quarry is waiting for its disk, so Nova downloads its images from Glance';

/**
 * Opens the gateway before loading the rest of the daemon, because a node without a standby must start listening
 * immediately. A daemon must not join the cluster without its keys and bans. If they cannot be read from disk, or a
 * newer version wrote the data directory, the gateway forwards requests to Glance while startup is retried.
 */
export async function startWithGateway(
  context: CliContext,
  config: Config,
  { service, hasStandby, onDraining, ...options }: GatewayStartOptions,
): Promise<RunningDaemon> {
  const { logger, warnings } = options;
  await refusePlantedLinks(config.node.dataDirectory);
  const { openGateway } = await import('../gateway/open-gateway.ts');
  const { credentialsFile } = config.origin;
  // The credentials may specify the CA certificates for Glance.
  const named = credentialsFile === '' ? config : (await import('../node/image-sources.ts')).withCaCertificates(config);
  const gateway = await openGateway(named, { clock: context.clock, logger, warnings }, { hasStandby, onDraining });
  const waiting = createLifecycle();
  let problem: string | undefined;
  const report = (reason: string): void => {
    if (!gateway) return;
    const isFirst = problem === undefined;
    problem = `${WAITING}: ${reason}`;
    if (!isFirst) return;
    gateway.stopWaiting();
    logger.warn(WAITING, { reason });
    service.ready('waiting for the disk'); // otherwise systemd would kill the daemon
    serveStartupStatus(config, () => problem ?? '', waiting).catch(() => {}); // the reason is also logged
  };
  const slow = `startup has taken more than ${SLOW_START_MS / 1000} s. Check ${config.node.dataDirectory}`;
  const cancelSlow = context.clock.after(SLOW_START_MS, () => report(slow));
  waiting.onClose('the startup timer', cancelSlow);
  try {
    const { startDaemon } = await import('../compose.ts');
    for (let failures = 0; ; failures += 1) {
      try {
        const daemon = await whileLocked(context, () => startDaemon(config, { ...options, gateway }));
        await ownAsRoot(config.node.dataDirectory).catch((error: unknown) =>
          logger.warn('cannot change the owner of the data directory', { error }),
        );
        return daemon;
      } catch (error) {
        if (!gateway || !isDiskProblem(error)) throw error;
        cancelSlow();
        report(messageOf(error));
        await context.clock.sleep(backoffMs(failures, 100, MAX_PAUSE_MS), context);
      }
    }
  } catch (error) {
    await gateway?.giveUp();
    throw error;
  } finally {
    await waiting.close();
  }
}

function isDiskProblem(error: unknown): boolean {
  const hasDamagedKey = isCodedError(error) && error.details.isDamaged === true;
  return hasDamagedKey || isDiskFault(error) || codesOf(error).includes('CACHE_VERSION');
}

/** Serves a temporary control socket that responds to `quarry status` with the startup problem. */
async function serveStartupStatus(config: Config, problem: () => string, lifecycle: Lifecycle): Promise<void> {
  const { createRouteTable } = await import('../control/handle-control-request.ts');
  const { serveControl } = await import('../control/control-server.ts');
  const [, , path] = controlSockets(config.control.socket);
  const status = routeOf(showStatus, () => {
    throw new DaemonError('DAEMON_DIRECTORY_UNUSABLE', problem());
  });
  await makeFallbackDirectory();
  await serveControl(createRouteTable([status]), path, lifecycle);
}
