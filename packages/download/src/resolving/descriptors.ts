import { sharedPacksOf } from '@quarry/content';
import type { ImageCatalog, ImageRecord, Manifest, PackDescriptor, PackId, PackCache, Swarm } from '@quarry/content';
import { createSemaphore, type Clock, type Logger, type Random, type AbortOptions } from '@quarry/runtime';
import { ImageError, cacheFailure } from '@quarry/image';
import { retryUntilFound } from './find-image.ts';

/** Maximum number of descriptors that are requested or written to the cache concurrently. */
const MAX_CONCURRENT = 8;

/**
 * Loads the descriptors of all packs of an image from the local cache or from peers. Descriptors from peers are not
 * added to the cache, because the caller must first validate them against the manifest.
 * @throws ImageError IMAGE_UNKNOWN_LAYOUT
 */
export async function getDescriptors(
  deps: {
    readonly cache: Pick<PackCache, 'findPack'>;
    readonly swarm: Pick<Swarm, 'findDescriptor'>;
    readonly clock: Clock;
    readonly random: Random;
  },
  manifest: Manifest,
  options: { readonly searchMs: number; readonly signal?: AbortSignal | undefined },
): Promise<ReadonlyMap<PackId, PackDescriptor>> {
  const { cache, swarm } = deps;
  const semaphore = createSemaphore(MAX_CONCURRENT);
  const stop = new AbortController(); // one missing descriptor cancels the other lookups
  const signal = options.signal ? AbortSignal.any([options.signal, stop.signal]) : stop.signal;
  const getOne = async (pack: PackId): Promise<PackDescriptor> => {
    const here = await cache.findPack(pack, { signal });
    const secret = manifest.secrets.get(pack);
    const request = (): Promise<PackDescriptor | undefined> => swarm.findDescriptor(pack, { secret, signal });
    const found = here ?? (await retryUntilFound(deps, request, { searchMs: options.searchMs, signal }));
    if (found) return found;
    const message = `no connected host has pack ${pack} of manifest ${manifest.id}. Try again when more hosts are running`;
    throw new ImageError('IMAGE_UNKNOWN_LAYOUT', message, { details: { pack, manifest: manifest.id }, canRetry: true });
  };
  const searches = manifest.packs.map((pack) => semaphore.run(() => getOne(pack), { signal }));
  try {
    const descriptors = await Promise.all(searches);
    return new Map(descriptors.map((descriptor) => [descriptor.id, descriptor]));
  } catch (error) {
    stop.abort(error);
    await Promise.allSettled(searches);
    throw error;
  }
}

/**
 * Adds packs to the cache. The files are written in parallel and not synced, because a download is waiting and
 * descriptors lost in a power failure can be requested again. No write is still in progress when the promise settles.
 * @throws ImageError IMAGE_NO_SPACE, IMAGE_CACHE_FAILED
 */
export async function addPacks(
  { cache }: { readonly cache: Pick<PackCache, 'addPack'> },
  descriptors: Iterable<PackDescriptor>,
  { signal }: AbortOptions,
): Promise<void> {
  const adding = createSemaphore(MAX_CONCURRENT);
  const add = (descriptor: PackDescriptor) => adding.run(() => cache.addPack(descriptor, { signal }), { signal });
  for (const result of await Promise.allSettled(Array.from(descriptors, add)))
    if (result.status === 'rejected') throw cacheFailure('saving the packs of an image', result.reason, signal);
}

/**
 * Caches the missing descriptors of an image's shared packs, without their chunks. A host that stores only the changed
 * blocks of a snapshot needs these descriptors to offer the snapshot to a new seeder. Failures are only logged, so this
 * rejects only with the signal's reason.
 */
export async function addSharedPacks(
  deps: Parameters<typeof getDescriptors>[0] & { readonly cache: PackCache; readonly logger: Logger },
  manifest: Manifest,
  { signal }: AbortOptions,
): Promise<void> {
  const packs = sharedPacksOf(manifest).filter((pack) => !deps.cache.present(pack));
  try {
    const descriptors = await getDescriptors(deps, { ...manifest, packs }, { searchMs: 0, signal });
    await addPacks(deps, descriptors.values(), { signal });
  } catch (error) {
    signal?.throwIfAborted();
    deps.logger.debug('cannot cache the pack descriptors of a base image', { error });
  }
}

/**
 * Adds an image's record and manifest to the catalog, unless the record is already there. Syncs to disk only with
 * `isDurable`.
 * @throws ImageError IMAGE_NO_SPACE, IMAGE_CACHE_FAILED
 */
export async function addToCatalog(
  { catalog }: { readonly catalog: Pick<ImageCatalog, 'findRecords' | 'putManifest' | 'putRecord'> },
  { record, manifest }: { readonly record: ImageRecord; readonly manifest: Manifest },
  { signal, isDurable = false }: AbortOptions & { readonly isDurable?: boolean },
): Promise<void> {
  try {
    const records = await catalog.findRecords(record.ref, { signal });
    if (records.some(({ signature }) => Buffer.compare(signature, record.signature) === 0)) return;
    await catalog.putManifest(manifest, { signal, isDurable: false });
    await catalog.putRecord(record, { signal, isDurable });
  } catch (error) {
    throw cacheFailure(`saving the record of image ${record.ref}`, error, signal);
  }
}
