/** The daemon and the writer each apply these rules to their own answer of the Nova API. */
import { createHash } from 'node:crypto';
import type { NovaInstance } from './nova-api.ts';

/** Undefined if Nova is unshelving the instance from this snapshot on this host. Otherwise the reason, as a clause. */
export function findUnshelveObstacle(
  snapshot: string,
  instance: NovaInstance | undefined,
  host: string,
): string | undefined {
  // A rebuild, an evacuation and a new instance send the same requests to Glance.
  if (!instance || !isUnshelving(instance)) return 'Nova is not unshelving the instance that it names';
  if (instance.image !== snapshot) return 'Nova starts the instance that it names from another image';
  if (isElsewhere(instance, host)) return `Nova unshelves the instance that it names on another host than "${host}"`;
  return undefined;
}

export function isUnshelving({ vmState, taskState }: NovaInstance): boolean {
  return vmState === 'shelved_offloaded' && taskState === 'spawning';
}

/** Source: `generate_hostid` in nova/utils.py. */
export function isElsewhere({ project, hostId }: NovaInstance, host: string): boolean {
  return hostId !== undefined && hostId !== createHash('sha224').update(`${project}${host}`).digest('hex');
}

const GIB = 2 ** 30;

/** The largest snapshot that Nova accepts for the instance. If Nova shows no flavor, the smallest one is assumed. */
export function maxDiskBytesOf({ flavorGiB = 1 }: Pick<NovaInstance, 'flavorGiB'>): number {
  return flavorGiB === 0 ? Number.MAX_SAFE_INTEGER : Math.floor(flavorGiB * GIB);
}
