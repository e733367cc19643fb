import type { Logger } from '@quarry/runtime';
import type { Session } from '../../cli/feature-cli.ts';
import { createLog } from '../../cli/log.ts';
import { skipOutputCheck } from '../../cli/standard-streams.ts';
import { HEARTBEAT_MS } from '../../common/standby-protocol.ts';
import { createServiceManager } from '../../common/systemd.ts';
import type { SettingCatalog } from '../../config/config.ts';
import { novaKeyOf, novaSectionOf } from '../../config/nova-section.ts';
import { CRASH_WINDOW_MS } from '../../gateway/decide-passthrough.ts';
import { hideDisks, isBaseHidden } from '../../common/hide-disks.ts';

export async function runStandby(
  session: Session,
  catalog: SettingCatalog,
  flags: { readonly hideDisks?: true },
): Promise<void> {
  const logger = createLog({ level: 'info', format: 'auto' });
  if (flags.hideDisks) await hideDisks({ instancesPath: findInstancesPath(session, catalog, logger) }, logger, session);
  await serveUntilOutdated(session, logger);
}

/**
 * Reads `nova.instancesPath` from the configuration. Unlike the standby's other settings, it must not come from the
 * node, because it determines which disks are hidden. Falls back to the default, because the standby has to start even
 * with an invalid configuration file.
 */
function findInstancesPath(session: Session, catalog: SettingCatalog, logger: Logger): string {
  try {
    return novaSectionOf(session.config()).instancesPath;
  } catch (error) {
    logger.warn('invalid configuration; the standby hides only the default instances directory', { error });
    return String(catalog.get(novaKeyOf('instancesPath'))?.default);
  }
}

/**
 * Serves until the signal aborts, or until the standby is idle and should be restarted by systemd. It restarts after
 * SIGHUP to load the installed version, and after a node outage to release the memory that forwarding used.
 */
async function serveUntilOutdated({ clock, signal, extendShutdownTimeout }: Session, logger: Logger): Promise<void> {
  skipOutputCheck();
  let isOutdated = false;
  process.on('SIGHUP', () => (isOutdated = true));
  process.removeAllListeners('uncaughtException').on('uncaughtException', (error) => {
    logger.error('a task failed unexpectedly; the standby keeps running', { error });
  });
  const { startStandby } = await import('../../gateway/standby.ts');
  const standby = await startStandby({ clock, logger });
  const service = createServiceManager({ clock, logger, environment: process.env, isAlive: async () => {} });
  service.ready('ready');
  extendShutdownTimeout(Infinity);
  let busyAtMs = Infinity;
  while (!signal.aborted) {
    // Detecting stale disks requires the disk writer's marker files in `_base`. If that directory was created after the
    // disks were hidden, only a restart makes it readable.
    if (await isBaseHidden()) isOutdated = true;
    if (!standby.isIdle()) busyAtMs = clock.now();
    // A restart discards the node's crash history, so wait until those crashes are too old to matter.
    else if (isOutdated || clock.now() - busyAtMs > CRASH_WINDOW_MS) break;
    await clock.sleep(HEARTBEAT_MS, { signal }).catch(() => {}); // the loop checks the signal
  }
  await standby.close();
}
