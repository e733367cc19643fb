/**
 * Sets up what must exist before an image's first chunk arrives: the pack descriptors, the image record and the cache
 * file.
 */
import { isRawImage, type PackDescriptor, type PackId, type PackCache } from '@quarry/content';
import { beginCacheFile, createDescriptorCache, packsIn, rangeNeeds, rangeOf, cacheFailure } from '@quarry/image';
import { ImageError, type ImageRange } from '@quarry/image';
import { unlessAborted, type Abortable } from '@quarry/runtime';
import { downloadDefaults } from '../options.ts';
import { addPacks, getDescriptors, addToCatalog } from '../resolving/descriptors.ts';
import type { FoundManifest } from '../resolving/find-image.ts';
import type { ImageFileDeps, ImageFileOptions } from './file-port.ts';

type DescriptorOf = (pack: PackId) => PackDescriptor;

/**
 * Building a disk from a raw image takes about 200 bytes of heap per extent, and V8 limits the heap to a part of the
 * daemon's memory limit. That limit therefore also bounds the extents, in proportion to `maxDescriptors`.
 */
const EXTENTS_PER_DESCRIPTOR = 512;

export interface FilePacks {
  /** The descriptors that `describe` has loaded so far. */
  readonly described: ReadonlyMap<PackId, PackDescriptor>;
  /** Returns a pack's descriptor, falling back to the cache if `describe` has not loaded it. */
  readonly descriptorOf: (pack: PackId) => PackDescriptor | Promise<PackDescriptor>;
  /** Adds the image to the catalog. Only the first successful call has an effect. */
  list(options: Abortable): Promise<void>;
  /** Loads the descriptors for the ranges, validates them against the manifest, and adds their packs to the cache. */
  describe(ranges: readonly ImageRange[], options: Abortable): Promise<DescriptorOf>;
  /** Like `describe`, but first creates the cache file, if any. Must be called before fetching chunks of the ranges. */
  prepare(ranges: readonly ImageRange[], options: Abortable): Promise<DescriptorOf>;
}

/** `closing` aborts the work that is shared between calls. */
export function createFilePacks(
  deps: ImageFileDeps,
  found: FoundManifest,
  { cacheFile, isListed = true, searchMs = downloadDefaults.searchMs }: ImageFileOptions,
  closing: Abortable,
): FilePacks {
  const { cache, catalog, maxDescriptors = Infinity } = deps;
  const { record, manifest } = found;
  const described = new Map<PackId, PackDescriptor>();
  const describedOf: DescriptorOf = (pack) => described.get(pack) as PackDescriptor;
  const cached = createDescriptorCache(deps, manifest, closing);
  const isTooFragmented = isRawImage(record.ref) && manifest.extents.count > EXTENTS_PER_DESCRIPTOR * maxDescriptors;
  let wasListed = false;

  const list = once(async () => {
    if (!isListed) return;
    await addToCatalog(deps, found, closing);
    wasListed = true;
  });
  /**
   * Omits discarded packs if the image was deleted, because adding them would make the cache store and serve them
   * again.
   */
  const withoutDeleted = async (descriptors: readonly PackDescriptor[], options: Abortable) => {
    const others = descriptors.filter(({ id }) => !isDiscarded(cache, id));
    if (!wasListed || others.length === descriptors.length) return descriptors;
    const records = await catalog.findRecords(record.ref, options).catch((error: unknown) => {
      throw cacheFailure(`reading the record of image ${record.ref}`, error, options.signal);
    });
    return records.some((listed) => listed.manifest === manifest.id) ? descriptors : others;
  };
  const describe: FilePacks['describe'] = async (ranges, { signal }) => {
    const packs = packsIn(manifest, ranges).filter((pack) => !described.has(pack) || !cache.present(pack));
    if (isTooFragmented || described.size + packs.filter((pack) => !described.has(pack)).length > maxDescriptors) {
      const message = `image ${record.ref} is too ${isTooFragmented ? 'fragmented' : 'large'} for this daemon's memory limit. Raise MemoryHigh and MemoryMax in its systemd unit`;
      throw new ImageError('IMAGE_TOO_LARGE', message, { details: { packs: manifest.packs.length, maxDescriptors } });
    }
    const fresh = await getDescriptors(deps, { ...manifest, packs }, { searchMs, signal });
    if (fresh.size > 0) await rangeNeeds(manifest, (pack) => fresh.get(pack) ?? describedOf(pack), ranges);
    await addPacks(deps, await withoutDeleted([...fresh.values()], { signal }), { signal });
    for (const [pack, descriptor] of fresh) described.set(pack, descriptor);
    await list({ signal });
    return describedOf;
  };
  // This must run before any chunk arrives. Otherwise the chunk's pack would be stored in a separate file, and `link`
  // would have to copy it.
  const beginFile = once(async () => {
    if (!cacheFile) return;
    await describe([rangeOf(manifest.imageBytes)], closing);
    await beginCacheFile(deps, manifest, describedOf, { ...cacheFile, signal: closing.signal });
  });

  return {
    described,
    descriptorOf: (pack) => described.get(pack) ?? cached(pack),
    list,
    describe,
    async prepare(ranges, options) {
      await beginFile(options);
      return await describe(ranges, options);
    },
  };
}

/** Whether the pack was discarded and remains in the cache only for its existing readers. */
export function isDiscarded(cache: Pick<PackCache, 'present' | 'readable'>, pack: PackId): boolean {
  return !cache.present(pack) && cache.readable(pack) !== undefined;
}

/** Returns a function that runs `work` on each call until one run succeeds. Concurrent calls share a run. */
function once(work: () => Promise<void>): (options: Abortable) => Promise<void> {
  let running: Promise<void> | undefined;
  return (options) => {
    running ??= work().catch((error: unknown) => {
      running = undefined;
      throw error;
    });
    return unlessAborted(running, options);
  };
}
