import type { Logger } from '@quarry/runtime';
import type { Session } from '../../cli/feature-cli.ts';
import { createLog } from '../../cli/log.ts';
import { skipOutputCheck } from '../../cli/standard-streams.ts';
import { HEARTBEAT_MS } from '../../common/standby-protocol.ts';
import { createServiceManager } from '../../common/systemd.ts';
import type { SettingCatalog } from '../../config/config.ts';
import { novaKeyOf, novaSectionOf } from '../../config/nova-section.ts';
import { coreSettings } from '../../config/settings.ts';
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
 * The standby receives all other settings from the node, but must not take this one from it. Falls back to the default,
 * because the standby has to start even with an invalid configuration file.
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
 * Runs until the signal aborts, or until the standby is idle and due to be restarted by systemd. A restart after SIGHUP
 * picks up the installed version, and a restart after a node outage returns the process to its small memory footprint.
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
  void service.ready('ready');
  extendShutdownTimeout(coreSettings['gateway.drainMs'].default);
  let busyAtMs = Infinity;
  while (!signal.aborted) {
    // The stale-disk guard reads the disk writer's marker files in `_base`, so a restart is needed if that directory is
    // hidden.
    if (await isBaseHidden()) isOutdated = true;
    if (!standby.isIdle()) busyAtMs = clock.now();
    // A new process does not know about earlier node crashes, so wait until they are too old to count.
    else if (isOutdated || clock.now() - busyAtMs > CRASH_WINDOW_MS) break;
    await clock.sleep(HEARTBEAT_MS, { signal }).catch(() => {}); // the loop checks the signal
  }
  await standby.close();
}
