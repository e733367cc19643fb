import { imageRef, publicDomain } from '@quarry/content';
import type { Origin, Swarm } from '@quarry/content';
import type { HostGroups } from '@quarry/pins';
import { errorCode, type Abortable } from '@quarry/runtime';
import { DaemonError } from '../../common/daemon-error.ts';
import type { PrefetchRequest } from './api.ts';

interface SignDeps {
  /** Undefined unless this is a seeder that reads Glance. */
  readonly glance: Pick<Origin, 'describe'> | undefined;
  readonly swarm: Pick<Swarm, 'awaitSignature'>;
  readonly hostList: Pick<HostGroups, 'allGroups'>;
  readonly stallMs: number;
  readonly find: (image: string, options: Abortable) => Promise<unknown>;
}

/**
 * Has a seeder read an image of Glance that none has signed, such as an old snapshot. A host can pin only a signed one.
 * Resolves to whether that was needed.
 * @throws DaemonError DAEMON_BAD_REQUEST; as `find` and `Swarm.awaitSignature`
 */
export async function signIfMissing(
  { glance, swarm, hostList, stallMs, find }: SignDeps,
  image: string,
  { nodes, unnamed = [] }: PrefetchRequest,
  { signal }: Abortable,
): Promise<boolean> {
  if (!glance) return false;
  try {
    await find(image, { signal });
    return false;
  } catch (error) {
    if (errorCode(error) !== 'DAEMON_IMAGE_NOT_FOUND') throw error;
    // `error` says more, for example if the text is a name.
    const described = await glance.describe(imageRef(image), { signal }).catch(() => undefined);
    if (!described?.hash) throw error;
    const { ref, imageBytes, hash, domain } = described;
    if (domain !== publicDomain && hostList.allGroups().size > 1 && nodes.every((host) => unnamed.includes(host)))
      throw new DaemonError('DAEMON_BAD_REQUEST', `the group of ${ref} is unknown. Name its hosts with --hosts`);
    await swarm.awaitSignature({ ref, imageBytes, hash }, { stallMs, awaitsView: true, signal });
    return true;
  }
}
