import { imageRef } from '@quarry/content';
import type { Swarm } from '@quarry/content';
import type { GlanceOrigin } from '@quarry/origin';
import { counted, errorCode, messageOf, type Abortable } from '@quarry/runtime';
import { DaemonError } from '../../common/daemon-error.ts';
import type { Purges } from '../../images/purges.ts';
import type { Shelved } from '../../node/connect-shelved.ts';
import type { PrefetchRequest } from './api.ts';

interface SignDeps {
  /** Undefined unless this daemon is a seeder whose origin is Glance. */
  readonly glance: Pick<GlanceOrigin, 'showMetadata'> | undefined;
  readonly purges: Pick<Purges, 'isErased'>;
  /** Called before a seeder is asked to read an image that an operator has erased. */
  readonly onRestore: (image: string) => void;
  readonly swarm: Pick<Swarm, 'awaitSignature'>;
  readonly shelved: Pick<Shelved, 'findObstacleForAll'>;
  readonly stallMs: number;
  /** Resolves an operator's input to an image ID. */
  readonly findId: (image: string, options: Abortable) => Promise<string>;
  readonly find: (image: string, options: Abortable) => Promise<unknown>;
  readonly prefetching: { start(request: PrefetchRequest, isWatched: boolean, options: Abortable): Promise<unknown> };
}

/**
 * Asks a seeder to read and sign the Glance images that are still unsigned, such as old snapshots, because hosts can
 * pin only signed images. Resolves to the signed images, plus an error that describes any that the seeders refused.
 * @throws any error from `find` or `start`
 */
export async function signMissing(
  deps: SignDeps,
  request: PrefetchRequest,
  options: Abortable,
): Promise<{ readonly images: readonly string[]; readonly failure: DaemonError | undefined }> {
  const images: string[] = [];
  const refusals: string[] = [];
  let code: DaemonError['code'] = 'DAEMON_IMAGE_NOT_FOUND';
  for (const [index, image] of request.images.entries()) {
    try {
      const wasRead = await signIfMissing(deps, image, request, options);
      // Finish prefetching a newly read image before reading the next, because the seeder's cache must hold each image
      // until the target hosts have it.
      if (wasRead && index < request.images.length - 1)
        await deps.prefetching.start({ ...request, images: [image] }, true, options);
      images.push(image);
    } catch (error) {
      if (error instanceof DaemonError && error.details.obstacle !== undefined) code = 'DAEMON_BAD_REQUEST';
      else if (errorCode(error) !== 'SWARM_NOT_SIGNED') throw error;
      refusals.push(`${image}: ${messageOf(error)}`);
    }
  }
  const others = images.length > 0 ? `. The prefetch ran for the other ${images.length}` : '';
  const message = `the seeders refused to read ${counted(refusals.length, 'image')}, for example ${refusals[0]}${others}`;
  return { images, failure: refusals.length > 0 ? new DaemonError(code, message) : undefined };
}

/** Resolves to whether a seeder had to read the image. */
async function signIfMissing(
  { glance, swarm, shelved, purges, onRestore, stallMs, findId, find }: SignDeps,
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
    // If the Glance lookup fails, rethrow the original error, which is more informative, for example when `image` is a
    // name.
    const shown = await glance
      .showMetadata(imageRef(await findId(image, { signal })), { signal })
      .catch(() => undefined);
    if (!shown?.image?.hash) throw error;
    const { ref, imageBytes, hash, dedupScope } = shown.image;
    const namesHosts = nodes.some((host) => !unnamed.includes(host));
    const obstacle = namesHosts ? undefined : shelved.findObstacleForAll({ ref, dedupScope });
    if (obstacle !== undefined) throw new DaemonError('DAEMON_BAD_REQUEST', obstacle, { details: { obstacle } });
    if (purges.isErased(shown.metadata)) onRestore(ref);
    await swarm.awaitSignature({ ref, imageBytes, hash }, { stallMs, awaitsRawImage: true, isPrefetch: true, signal });
    return true;
  }
}
