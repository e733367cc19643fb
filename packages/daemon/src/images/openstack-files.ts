/** Keeps OpenStack's files out of the public dedup scope, because only Glance knows which of them are private. */
import { refuseRawImageName } from '@quarry/content';
import type { Origin, OriginImage } from '@quarry/content';
import { messageOf } from '@quarry/runtime';
import { refuseOpenStackFile } from '../common/openstack-file.ts';
import { onlyDiskImages } from './only-disk-images.ts';

/**
 * Wraps an origin whose images all become public. `describe` rejects an OpenStack file with DAEMON_OPENSTACK_FILE, and
 * `list` skips it. Reading an image requires its description, so no caller can publish such a file. `list` also skips
 * files that are not disk images.
 */
export function withoutOpenStackFiles(origin: Origin): Origin {
  return onlyDiskImages(checked(origin, (image) => refuseOpenStackFile(image.ref, origin.pathOf?.(image))));
}

/**
 * Wraps an origin so that it rejects and skips files with a reserved name, which would otherwise replace a raw image.
 */
export function withoutRawImageNames(origin: Origin): Origin {
  return checked(origin, async ({ ref }) => refuseRawImageName(ref));
}

function checked(origin: Origin, check: (image: OriginImage) => Promise<void>): Origin {
  return {
    ...origin,
    async describe(ref, abortOptions) {
      const image = await origin.describe(ref, abortOptions);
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
