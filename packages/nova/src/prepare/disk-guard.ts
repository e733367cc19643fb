import type { PreparedDisks } from '@quarry/gateway';
import { within, type Clock } from '@quarry/runtime';
import { createNovaApi, NOVA_TIMEOUT_MS } from '../nova-api.ts';
import { isPlacedFor } from '../writer/placed-bases.ts';
import { refuseStaleDisk } from './refuse-stale-disk.ts';

interface GuardSettings {
  readonly instancesPath: string;
  readonly novaUrl: string;
  readonly caFile: string;
}

/**
 * Creates a `PreparedDisks` that prepares nothing, for use without the node and the disk writer. `novaUrl` may be
 * empty. The guard does two things:
 * - It refuses a snapshot if Nova would boot a stale disk instead.
 * - It lets Nova finish a download that an earlier process already replaced with a base file.
 */
export function createDiskGuard(clock: Clock, { instancesPath, novaUrl, caFile }: GuardSettings): PreparedDisks {
  const nova = novaUrl === '' ? undefined : createNovaApi({ url: novaUrl, caFile });
  return {
    isPlaced: (image, { headers }) =>
      // Ignore errors: a daemon that cannot read Nova's files cannot have replaced a download either.
      isPlacedFor(instancesPath, { image, request: headers['x-openstack-request-id'] ?? '' }).catch(() => false),
    plan: (image, { caller, signal }) =>
      within(clock, NOVA_TIMEOUT_MS, signal, (options) =>
        refuseStaleDisk(image, instancesPath, nova && ((instance) => nova.show(instance, caller, options))),
      ),
  };
}
