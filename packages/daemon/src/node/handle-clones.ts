import type { IdentityClone } from '@quarry/network';
import type { Base } from './base.ts';
import type { Disk } from './open-disk.ts';

const TOPIC = 'clone';
/** A seeder's clone warning expires if the other host has not been seen for this long. */
const WARNING_MS = 600_000;

/**
 * Handles another host running with this host's identity. Only a seeder can certify a new identity, so the node that
 * started later leaves the cluster until it is restarted. Seeders only raise a warning.
 */
export function handleClones(
  { config, self, warnings, logger }: Pick<Base & Disk, 'config' | 'self' | 'warnings' | 'logger'>,
  leaveCluster: () => void,
): (clone: IdentityClone) => void {
  const problem = `another running host has the same identity as this one (${self.peer}), so one of them is a clone`;
  const advice = `On the clone, delete ${config.node.dataDirectory}/identity.key and restart Quarry`;
  return ({ isThisHost }) => {
    if (self.role === 'seeder') return warnings.set(TOPIC, `${problem}. ${advice}`, { forMs: WARNING_MS });
    if (!isThisHost) return logger.info('another running host has the same identity; that host is leaving the cluster');
    warnings.set(
      TOPIC,
      `${problem}. This host will read all images from Glance until it is restarted. On the clone, run "quarry join --force"`,
    );
    leaveCluster();
  };
}
