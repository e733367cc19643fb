/**
 * The daemon's process lifecycle: startup, configuration reloads and graceful shutdown. `compose.ts` opens its
 * components.
 */
import { existsSync } from 'node:fs';
import { dirname } from 'node:path';
import { errorCode, isCodedError, isDiskFault, untilAborted } from '@quarry/runtime';
import type { Logger } from '@quarry/runtime';
import type { CliContext, DaemonRun } from '../cli/feature-cli.ts';
import { leavingLine } from '../cli/leaving-line.ts';
import type { DaemonLog } from '../cli/log.ts';
import type { Terminal } from '../cli/terminal.ts';
import { DaemonError } from '../common/daemon-error.ts';
import { createServiceManager } from '../common/systemd.ts';
import { createWarnings } from '../common/warnings.ts';
import type { RunningDaemon } from '../compose.ts';
import type { Config } from '../config/config.ts';
import * as api from '../control/control-api.ts';
import type { HostProcess } from './host-process.ts';
import { startWithGateway, type GatewayStartOptions } from './start-with-gateway.ts';

/** How often a draining seeder logs why it has not stopped yet. */
const LOG_LEAVING_MS = 5000;
/** The time for a node's shutdown, counted from when its gateway last reported unfinished requests. */
const AFTER_DRAIN_MS = 8 * 60_000;

/** See `Session.runDaemon`. */
export async function runDaemon(
  { role, readConfig, hasStandby, onReady }: DaemonRun,
  context: CliContext,
  host: HostProcess,
): Promise<void> {
  const config = readConfig();
  const logger = host.createLog(config.log);
  const isSeeder = role === 'seeder';
  if (isSeeder) await createMissingKey(config, logger);
  const { daemon, service, allowDrain } = await startService(context, config, host, { role, logger, hasStandby });
  try {
    // Do this before reporting readiness, because SIGHUP kills a process that has no handler.
    host.onReloadRequest(() => void reload(daemon, readConfig, logger));
    announceReady(daemon, config, context.terminal());
    service.ready('ready');
    await onReady?.(daemon);
    await untilAborted(context.signal);
  } finally {
    if (!isSeeder && config.gateway.glance !== '') allowDrain();
    else service.stopping();
    if (isSeeder && context.signal.aborted && config.seeder.drainMs > 0)
      await drain(daemon, config.seeder.drainMs, logger, context);
    await daemon.close();
  }
}

/**
 * Generates the cluster key on the first seeder. A seeder with bootstrap peers is joining an existing cluster, and must
 * obtain that cluster's key instead.
 */
async function createMissingKey({ node, network }: Config, logger: Logger): Promise<void> {
  if (network.bootstrap.length > 0 || existsSync(network.clusterKeyFile)) return;
  const { writeClusterKey } = await import('../cluster/open-network.ts');
  await writeClusterKey(network.clusterKeyFile).catch((cause: unknown) => {
    if (!isCodedError(cause) || errorCode(cause.cause) !== 'EACCES') throw cause;
    const path = dirname(network.clusterKeyFile);
    const flag = path === node.dataDirectory ? '--data' : '--cluster-key-file';
    throw new DaemonError(
      'DAEMON_DIRECTORY_UNUSABLE',
      `cannot create the cluster key, because this user cannot write to ${path}. Choose another location with ${flag}`,
      { cause, details: { path } },
    );
  });
  logger.info('generated the key for a new cluster; keep a backup of it', { path: network.clusterKeyFile });
}

/**
 * Starts a daemon that survives uncaught exceptions, because exiting would break Nova's downloads. The systemd watchdog
 * considers it alive as long as it responds, regardless of the state of its disk.
 */
async function startService(
  context: CliContext,
  config: Config,
  { hostName, surviveErrors }: HostProcess,
  options: Pick<GatewayStartOptions, 'role' | 'logger' | 'hasStandby'>,
) {
  const { logger } = options;
  const { clock, signal } = context;
  let daemon: RunningDaemon | undefined;
  // The status would not do: it reads files, so it waits for the thread pool, which a hung disk can exhaust.
  const isAlive = async (): Promise<unknown> => await daemon?.call(api.showNames);
  const service = createServiceManager({ clock, logger, environment: process.env, isAlive });
  const warnings = createWarnings({ logger, clock });
  surviveErrors((error) => {
    if (!isDiskFault(error))
      warnings.set('bug', 'a task in this daemon failed unexpectedly. Check the log and restart the daemon');
    logger.error('a task failed unexpectedly; the daemon will keep running', { error });
  });
  const allowDrain = (): void => {
    const allowedMs = Math.min(config.gateway.drainMs, AFTER_DRAIN_MS);
    service.stopping(allowedMs);
    context.extendShutdownTimeout(allowedMs);
  };
  const onDraining = (requests: number): void => {
    allowDrain();
    logger.info("delaying shutdown until Nova's transfers finish; a second signal interrupts them", { requests });
  };
  daemon = await startWithGateway(context, config, {
    ...options,
    clock,
    hostName,
    signal,
    service,
    warnings,
    onDraining,
  });
  return { daemon, service, allowDrain };
}

/**
 * Waits until nodes hold enough replicas of the data that this seeder provided. Never rejects, so that the daemon is
 * always closed cleanly.
 */
async function drain(daemon: RunningDaemon, timeoutMs: number, logger: Logger, context: CliContext): Promise<void> {
  context.extendShutdownTimeout(timeoutMs);
  const terminal = context.terminal();
  let loggedMs = -Infinity;
  try {
    const leaving = await daemon.drain({
      timeoutMs,
      onProgress(now) {
        if (now.mayLeave || now.waitedMs - loggedMs < LOG_LEAVING_MS) return;
        if (loggedMs === -Infinity)
          terminal.note(
            `stopping: ${leavingLine(now.unsafeSegments, now.needers.length)}; press Ctrl-C again to stop immediately`,
          );
        loggedMs = now.waitedMs;
        logger.info('delaying shutdown until every segment that is still needed is held by three nodes', {
          ...now,
        });
      },
    });
    if (!leaving.mayLeave)
      logger.warn(
        'stopping although some segments that are still needed are held by fewer than three nodes; restart this seeder if downloads fail',
        { ...leaving },
      );
  } catch (error) {
    terminal.note(`stopping without waiting for nodes: ${String(error)}`);
  }
  context.extendShutdownTimeout(0);
}

function announceReady(daemon: RunningDaemon, config: Config, terminal: Terminal): void {
  terminal.result(
    { event: 'ready', nodeId: daemon.nodeId, addresses: daemon.addresses(), socket: config.control.socket },
    () =>
      terminal.canRedraw
        ? 'Ready. Press Ctrl-C to stop.'
        : [`ready: ${daemon.nodeId}`, ...daemon.addresses().map((address) => `  --bootstrap ${address}`)].join('\n'),
  );
}

/** Handles `systemctl reload`. Never rejects. */
async function reload(daemon: RunningDaemon, readConfig: () => Config, logger: DaemonLog): Promise<void> {
  try {
    const config = readConfig();
    const { applied, needRestart } = await daemon.reload(config);
    logger.setLevel(config.log.level);
    logger.info('configuration reloaded', { applied });
    if (needRestart.length > 0)
      logger.warn('some changed settings require a restart of the daemon', { settings: needRestart });
  } catch (error) {
    logger.error('the configuration is invalid; keeping the current settings', { error });
  }
}
