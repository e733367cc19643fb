/** Keeps the files of OpenStack out of the public domain, because only Glance knows which of them are private. */
import { publicDomain } from '@quarry/content';
import type { ImageCatalog, ImageRecord, Origin, OriginImage, PackStore } from '@quarry/content';
import { removeUnnamedPacks } from '@quarry/image';
import { messageOf } from '@quarry/runtime';
import type { Logger } from '@quarry/runtime';
import { recogniseOpenStackFile, refuseOpenStackFile } from '../common/openstack-file.ts';
import type { ImageLifecycle } from './image-lifecycle.ts';
import { pinReason } from './store-budget.ts';

/**
 * Wraps an origin whose images all become public. `describe` rejects a file of OpenStack with DAEMON_OPENSTACK_FILE,
 * and `list` skips it. An image can only be read with its description, so no caller can publish such a file.
 */
export function withoutOpenStackFiles(origin: Origin): Origin {
  const check = (image: OriginImage): Promise<void> => refuseOpenStackFile(image.ref, origin.fileOf?.(image)?.path);
  return {
    ...origin,
    async describe(ref, waiting) {
      const image = await origin.describe(ref, waiting);
      await check(image);
      return image;
    },
    async *list(options) {
      for await (const image of origin.list(options)) {
        const reason = await check(image).then(() => undefined, messageOf);
        if (reason === undefined) yield image;
        else options?.onSkipped?.({ name: image.ref, reason });
      }
    },
  };
}

/** A record without a hash was made from a file, or from one of the few images for which Glance has no hash. */
function isOpenStackFile({ ref, domain, hash }: ImageRecord): boolean {
  return domain === publicDomain && hash === undefined && recogniseOpenStackFile(ref) !== undefined;
}

/**
 * Deletes the files of OpenStack that an earlier version has published as public. Each host does this for itself,
 * because an image without a hash cannot be withdrawn in the cluster. Call it before the swarm starts.
 */
export async function forgetOpenStackFiles(deps: {
  readonly store: PackStore;
  readonly catalog: ImageCatalog;
  readonly images: Pick<ImageLifecycle, 'forget'>;
  readonly logger: Logger;
}): Promise<void> {
  const { store, catalog, images, logger } = deps;
  const records = (await Array.fromAsync(catalog.listRecords())).filter(isOpenStackFile);
  for (const { ref } of records) {
    await store.unpin(pinReason(ref));
    await images.forget(ref, 'purged', isOpenStackFile);
    logger.warn('deleted an image that was offered as public, but may be private. Read docs/security.md', {
      image: ref,
    });
  }
  if (records.length > 0) await removeUnnamedPacks(deps);
}
