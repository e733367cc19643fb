/** Deletes the images that an earlier version of Quarry offered to hosts that may not read them. */
import { publicDomain } from '@quarry/content';
import type { ImageCatalog, ImageRecord, PackStore } from '@quarry/content';
import { removeUnnamedPacks } from '@quarry/image';
import type { Logger } from '@quarry/runtime';
import { recogniseOpenStackFile } from '../common/openstack-file.ts';
import type { ImageLifecycle } from './image-lifecycle.ts';
import { pinReason } from './store-budget.ts';

/** Each host does this for itself. Call it before the swarm starts. */
export async function forgetUnsafeImages(deps: {
  readonly store: PackStore;
  readonly catalog: ImageCatalog;
  readonly images: Pick<ImageLifecycle, 'forget'>;
  readonly logger: Logger;
  /** The result is aborted while the store cannot be used. */
  readonly storeLoss?: (() => AbortSignal) | undefined;
}): Promise<void> {
  const { store, catalog, images, logger } = deps;
  let hasDeleted = false;
  const check = async (record: ImageRecord): Promise<void> => {
    const warning = await whyUnsafe(catalog, record);
    if (warning === undefined) return;
    await store.unpin(pinReason(record.ref));
    await images.forget(record.ref, 'purged', ({ manifest }) => manifest === record.manifest);
    logger.warn(warning, { image: record.ref });
    hasDeleted = true;
  };
  const onError = (error: unknown): void =>
    logger.warn('cannot delete the images of an earlier version. The next start tries again', { error });
  if (deps.storeLoss?.().aborted) {
    // A store that opens late reports all its records.
    const stop = catalog.onChange(() => {
      stop();
      forgetUnsafeImages({ ...deps, storeLoss: undefined }).catch(onError);
    });
    return;
  }
  for (const record of await Array.fromAsync(catalog.listRecords())) {
    try {
      await check(record);
    } catch (error) {
      // The store sends an old private pack to no host, so a failing disk need not stop the daemon.
      if (record.domain === publicDomain) throw error;
      onError(error);
    }
  }
  if (hasDeleted) await removeUnnamedPacks(deps).catch(onError);
}

async function whyUnsafe(
  catalog: ImageCatalog,
  { ref, domain, hash, manifest }: ImageRecord,
): Promise<string | undefined> {
  if (domain === publicDomain) {
    // A record without a hash was made from a file, or from one of the few images for which Glance has no hash.
    if (hash !== undefined || recogniseOpenStackFile(ref) === undefined) return undefined;
    return 'deleted an image that was offered as public, but may be private. Read docs/security.md';
  }
  // The catalog cannot read a manifest `QMF2`, whose secrets also opened parts of other images of the project.
  if (await catalog.findManifest(manifest)) return undefined;
  return 'deleted a private image whose manifest is damaged or from an earlier version. Read docs/security.md';
}
