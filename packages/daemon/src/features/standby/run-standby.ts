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
  catalogue: SettingCatalog,
  flags: { readonly hideDisks?: true },
): Promise<void> {
  const logger = createLog({ level: 'info', format: 'auto' });
  if (flags.hideDisks)
    await hideDisks({ instancesPath: findInstancesPath(session, catalogue, logger) }, logger, session);
  await serveUntilOutdated(session, logger);
}

/** All other settings come from the node. This one must not, and the standby must also start with a wrong file. */
function findInstancesPath(session: Session, catalogue: SettingCatalog, logger: Logger): string {
  try {
    return novaSectionOf(session.config()).instancesPath;
  } catch (error) {
    logger.warn('the configuration is wrong, so the standby hides only the usual directory of instances', { error });
    return String(catalogue.get(novaKeyOf('instancesPath'))?.default);
  }
}

/**
 * Runs until the signal aborts, or until an idle moment in which systemd should start a new process. After SIGHUP, that
 * one has the installed version. After an outage of the node, it is small again.
 */
async function serveUntilOutdated({ clock, signal, stopLater }: Session, logger: Logger): Promise<void> {
  skipOutputCheck();
  let isOutdated = false;
  process.on('SIGHUP', () => (isOutdated = true));
  process.removeAllListeners('uncaughtException').on('uncaughtException', (error) => {
    logger.error('a task failed unexpectedly. The standby continues', { error });
  });
  const { startStandby } = await import('../../gateway/standby.ts');
  const standby = await startStandby({ clock, logger });
  const service = createServiceManager({ clock, logger, environment: process.env, isAlive: async () => {} });
  void service.ready('ready');
  stopLater(coreSettings['gateway.drainMs'].default);
  let busyAtMs = Infinity;
  while (!signal.aborted) {
    // The guard reads the writer's marks in `_base`.
    if (await isBaseHidden()) isOutdated = true;
    if (!standby.isIdle()) busyAtMs = clock.now();
    // A new process does not know the crashes of the node, so those must be too old to count.
    else if (isOutdated || clock.now() - busyAtMs > CRASH_WINDOW_MS) break;
    await clock.sleep(HEARTBEAT_MS, { signal }).catch(() => {}); // the loop sees the abort
  }
  await standby.close();
}
