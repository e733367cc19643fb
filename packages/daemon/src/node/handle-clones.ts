import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { loadIdentity } from '@quarry/network';
import type { NetworkDeps } from '@quarry/network';
import { messageOf } from '@quarry/runtime';
import type { Lifecycle } from '@quarry/runtime';
import type { Base, Disk } from './open-disk.ts';

const TOPIC = 'clone';
/** The warning ends after this time without a sign of the other host. */
const WARNING_MS = 600_000;

/**
 * What this host does when another one runs with its identity. The node that started later makes a new identity and
 * restarts. A host that others know by its peer id only warns, because the operator must say which one is the copy.
 */
export function handleClones(
  { config, role, self, restart, warnings, clock, random, logger }: Base & Disk,
  lifecycle: Lifecycle,
): Pick<NetworkDeps, 'needsIdentity' | 'onClone'> {
  const path = join(config.node.dataDirectory, 'identity.key');
  const isNamed = [...config.trust.publishers, ...config.network.bootstrap].some((text) => text.endsWith(self.peer));
  const needsIdentity = role === 'seeder' || isNamed || !restart;
  const problem = `another running host has the same identity as this one (${self.peer}), so one of them is a clone`;
  let cancelEnd = (): void => {};
  let renewing: Promise<void> | undefined;
  lifecycle.onClose('the search for clones', () => (cancelEnd(), renewing));

  const warn = (detail: string): void => {
    warnings.set(TOPIC, `${problem}${detail}. On the clone, delete ${path} and restart Quarry`);
    cancelEnd();
    if (!lifecycle.signal.aborted) cancelEnd = clock.after(WARNING_MS, () => warnings.set(TOPIC, undefined));
  };
  const renew = async (): Promise<void> => {
    await rm(path, { force: true });
    const { peerId } = await loadIdentity(path, random);
    logger.warn(`${problem}. This host started later, and restarts with a new identity`, { peerId });
    restart?.();
  };
  return {
    needsIdentity,
    onClone({ isThisHost, isOtherKeeping }) {
      if (isThisHost && !needsIdentity)
        renewing ??= renew().catch((error: unknown) => {
          renewing = undefined;
          warn(`. This host cannot make a new identity: ${messageOf(error)}`);
        });
      else if (isOtherKeeping) warn('');
      else logger.info(`${problem}. The other host makes a new identity`);
    },
  };
}
