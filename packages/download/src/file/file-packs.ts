/** What must be in the cache before the first chunk of a file: descriptors, the record, and the cache's file. */
import type { PackDescriptor, PackId, PackCache } from '@quarry/content';
import { beginCacheFile, createDescriptorCache, packsIn, rangeNeeds, rangeOf, cacheFailure } from '@quarry/image';
import { ImageError, type ImageRange } from '@quarry/image';
import { unlessAborted, type Abortable } from '@quarry/runtime';
import { downloadDefaults } from '../options.ts';
import { addPacks, getDescriptors, listImage } from '../resolving/descriptors.ts';
import type { FoundManifest } from '../resolving/find-image.ts';
import type { ImageFileDeps, ImageFileOptions } from './file-port.ts';

type DescriptorOf = (pack: PackId) => PackDescriptor;

export interface FilePacks {
  /** The descriptors that `describe` has found. */
  readonly described: ReadonlyMap<PackId, PackDescriptor>;
  /** Also finds the descriptor of a pack that is in the cache, and was not described. */
  readonly descriptorOf: (pack: PackId) => PackDescriptor | Promise<PackDescriptor>;
  /** Makes the image known to the catalog, once. */
  list(options: Abortable): Promise<void>;
  /** Gets the descriptors of the ranges, checks them against the manifest, and adds their packs to the cache. */
  describe(ranges: readonly ImageRange[], options: Abortable): Promise<DescriptorOf>;
  /** Like `describe`. Afterwards chunks of the ranges may arrive. */
  prepare(ranges: readonly ImageRange[], options: Abortable): Promise<DescriptorOf>;
}

/** `closing` ends the work that several calls share. */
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
  let wasListed = false;

  const list = once(async () => {
    if (!isListed) return;
    await listImage(deps, found, closing);
    wasListed = true;
  });
  /** Adding a discarded pack makes the cache keep and serve it again. That is wrong if this image was deleted. */
  const withoutDeleted = async (descriptors: readonly PackDescriptor[], options: Abortable) => {
    const others = descriptors.filter(({ id }) => !isDiscarded(cache, id));
    if (!wasListed || others.length === descriptors.length) return descriptors;
    const records = await catalog.findRecords(record.ref, options).catch((error: unknown) => {
      throw cacheFailure(`the record of image ${record.ref} was read`, error, options.signal);
    });
    return records.some((listed) => listed.manifest === manifest.id) ? descriptors : others;
  };
  const describe: FilePacks['describe'] = async (ranges, { signal }) => {
    const packs = packsIn(manifest, ranges).filter((pack) => !described.has(pack) || !cache.present(pack));
    if (described.size + packs.filter((pack) => !described.has(pack)).length > maxDescriptors) {
      const message = `image ${record.ref} is too large for this daemon's memory. Raise MemoryHigh and MemoryMax of its unit`;
      throw new ImageError('IMAGE_TOO_LARGE', message, { details: { packs: manifest.packs.length, maxDescriptors } });
    }
    const fresh = await getDescriptors(deps, { ...manifest, packs }, { searchMs, signal });
    if (fresh.size > 0) await rangeNeeds(manifest, (pack) => fresh.get(pack) ?? describedOf(pack), ranges);
    await addPacks(deps, await withoutDeleted([...fresh.values()], { signal }), { signal });
    for (const [pack, descriptor] of fresh) described.set(pack, descriptor);
    await list({ signal });
    return describedOf;
  };
  // A pack whose first chunk arrived before this step would get a file of its own, and a second copy in `link`.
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

/** Whether the pack is in the cache only for those that still read it. */
export function isDiscarded(cache: Pick<PackCache, 'present' | 'readable'>, pack: PackId): boolean {
  return !cache.present(pack) && cache.readable(pack) !== undefined;
}

/** Returns a function that runs `work` until it has succeeded once. Calls that overlap share one run. */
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
