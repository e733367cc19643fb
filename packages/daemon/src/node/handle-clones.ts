import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { loadIdentity } from '@quarry/network';
import type { NetworkDeps } from '@quarry/network';
import { messageOf } from '@quarry/runtime';
import type { Lifecycle } from '@quarry/runtime';
import type { Base, Disk } from './open-disk.ts';

const RANKS = { seeder: 0, named: 1, node: 2 };
const TOPIC = 'clone';
/** The warning ends after this time without a sign of the other host. */
const WARNING_MS = 600_000;

/**
 * What this host does when another one runs with its identity. The node that started later makes a new identity and
 * restarts. If others know both hosts by their peer id, they only warn: the operator must say which one is the copy.
 */
export function handleClones(
  { config, role, self, restart, warnings, clock, random, logger }: Base & Disk,
  lifecycle: Lifecycle,
): Pick<NetworkDeps, 'identityRank' | 'onClone'> {
  const path = join(config.node.dataDirectory, 'identity.key');
  const isNamed = [...config.trust.publishers, ...config.network.bootstrap].some((text) => text.endsWith(self.peer));
  const nodeRank = isNamed ? RANKS.named : RANKS.node;
  const identityRank = role === 'seeder' || !restart ? RANKS.seeder : nodeRank;
  const problem = `another running host has the same identity as this one (${self.peer}), so one of them is a clone`;
  let cancelEnd = (): void => {};
  let renewing: Promise<void> | undefined;
  lifecycle.onClose('the search for clones', () => {
    cancelEnd();
    return renewing;
  });

  const warn = (detail: string): void => {
    warnings.set(TOPIC, `${problem}${detail}. On the clone, delete ${path} and restart Quarry`);
    cancelEnd();
    if (!lifecycle.signal.aborted) cancelEnd = clock.after(WARNING_MS, () => warnings.set(TOPIC, undefined));
  };
  const renew = async (): Promise<void> => {
    await rm(path, { force: true });
    const { peerId } = await loadIdentity(path, random);
    logger.warn('another running host has the same identity. This host is a clone, and restarts with a new one', {
      peer: peerId,
    });
    restart?.();
  };
  return {
    identityRank,
    onClone({ isThisHost, otherRank }) {
      if (otherRank === identityRank && identityRank !== RANKS.node) warn('');
      else if (isThisHost)
        renewing ??= renew().catch((error: unknown) => {
          renewing = undefined;
          warn(`. This host cannot make a new identity: ${messageOf(error)}`);
        });
      else logger.info('another running host has the same identity. It is a clone, and makes a new one');
    },
  };
}
