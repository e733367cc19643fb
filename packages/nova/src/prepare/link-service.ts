import { stat } from 'node:fs/promises';
import { basename } from 'node:path';
import process from 'node:process';
import type { LinkService } from '@quarry/files';
import type { Logger } from '@quarry/runtime';
import type { DiskWriter } from '../writer/disk-writer.ts';

/** Manages the symlinks from `_base` to lazy files. Each owner of a lazy file is labeled with its image ID. */
export function createLinkService(writer: DiskWriter, logger: Logger): LinkService {
  return {
    async replaceLink({ label: image, name: lazyName, path, isAbandoned }, options) {
      const file = { image, name: basename(path), rawBytes: (await stat(path)).size };
      const isReplaced = await writer.replaceLink({ ...file, lazyName }, options);
      if (isReplaced) logger.info('replaced the link to a lazy file with the complete base file', { image });
      if (isReplaced || !isAbandoned) return isReplaced;
      // Nova may have failed to download the image again after the link was abandoned, in which case this file is the
      // only copy.
      if (await writer.addBase({ ...file, isLazy: false }, options)) return true;
      if ((await writer.inspectBaseImage({ image }, options)).kind === 'file') return true;
      throw new Error('Nova is still fetching the image itself');
    },
    abandonLink: ({ label: image, name: lazyName, isReplaceable }, options) =>
      writer.abandonLink({ image, lazyName, isReplaceable }, options),
    async checkLink({ label: image, name: lazyName, mayRemove }, options) {
      const state = await writer.checkLink({ image, lazyName, mayRemove }, options);
      if (state === 'removed') logger.info('removed the unused base file of a snapshot', { image });
      return state;
    },
    restoreAccess: (options) => writer.shareDirectory(process.getuid?.() ?? -1, options),
    findInstances: ({ label }, options) => writer.findInstances(label, options),
  };
}
