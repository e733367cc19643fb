import { join } from 'node:path';
import type { PreparedDisks } from '@quarry/gateway';
import { within, type Clock } from '@quarry/runtime';
import { createNovaApi, NOVA_ANSWER_MS } from '../nova-api.ts';
import { baseFilesOf } from '../writer/instance-files.ts';
import { isPlacedFor } from '../writer/placed-bases.ts';
import { isInstanceId } from './decide.ts';
import { refuseStaleDisk } from './refuse-stale-disk.ts';

interface GuardSettings {
  readonly instancesPath: string;
  readonly novaUrl: string;
  readonly caFile?: string;
}

/**
 * Prepares nothing, and needs neither the node nor the writer. It refuses a snapshot if Nova would start a stale disk
 * instead, and it completes a download that an earlier process has replaced with a base file. `novaUrl` may be empty.
 */
export function createDiskGuard(clock: Clock, { instancesPath, novaUrl, caFile }: GuardSettings): PreparedDisks {
  const nova = novaUrl === '' ? undefined : createNovaApi({ url: novaUrl, caFile });
  const baseDirectory = join(instancesPath, '_base');
  return {
    async plan(image, { caller, signal }) {
      if (!isInstanceId(image.ref)) return undefined;
      const request = caller.headers['x-openstack-request-id'] ?? '';
      // A daemon that may not read Nova's files has placed none.
      if (await isPlacedFor(baseFilesOf({ baseDirectory }, image.ref), request).catch(() => false)) return 'placed';
      return await within(clock, NOVA_ANSWER_MS, signal, (options) =>
        refuseStaleDisk(image, instancesPath, nova && ((instance) => nova.show(instance, caller, options))),
      );
    },
  };
}
