/**
 * The rules that confirm an unshelve. The daemon and the disk writer each apply them to their own response from the
 * Nova API.
 */
import { createHash } from 'node:crypto';
import type { NovaInstance } from './nova-api.ts';

/**
 * Returns undefined if Nova is unshelving the instance from this snapshot on this host. Otherwise returns the reason as
 * a clause.
 */
export function findUnshelveObstacle(
  snapshot: string,
  instance: NovaInstance | undefined,
  host: string,
): string | undefined {
  // Only the instance's state identifies an unshelve. A rebuild, an evacuation and a new instance send the same
  // requests to Glance, but Nova does not rebase their disks.
  if (!instance || !isUnshelving(instance)) return 'Nova is not unshelving the instance that the snapshot refers to';
  if (instance.image !== snapshot) return "Nova is booting the snapshot's instance from a different image";
  if (isOnOtherHost(instance, host)) return `Nova is unshelving the snapshot's instance on a host other than "${host}"`;
  return undefined;
}

export function isUnshelving({ vmState, taskState }: NovaInstance): boolean {
  return vmState === 'shelved_offloaded' && taskState === 'spawning';
}

/** Whether Nova has assigned the instance to a host other than `host`. Source: `generate_hostid` in nova/utils.py. */
export function isOnOtherHost({ project, hostId }: NovaInstance, host: string): boolean {
  return hostId !== undefined && hostId !== createHash('sha224').update(`${project}${host}`).digest('hex');
}

const GIB = 2 ** 30;

/**
 * The largest snapshot disk that Nova accepts for the instance. If Nova reports no flavor, the smallest size (1 GiB) is
 * assumed.
 */
export function maxDiskBytesOf({ flavorGiB = 1 }: Pick<NovaInstance, 'flavorGiB'>): number {
  return flavorGiB === 0 ? Number.MAX_SAFE_INTEGER : Math.floor(flavorGiB * GIB);
}
