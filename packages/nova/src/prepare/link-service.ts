import { stat } from 'node:fs/promises';
import { basename } from 'node:path';
import type { LinkService } from '@quarry/files';
import type { Logger } from '@quarry/runtime';
import type { Placer } from '../placer/placer.ts';

/** Looks after the links in `_base` to lazy files. The label of each owner is the id of its image. */
export function createLinkService(placer: Placer, logger: Logger): LinkService {
  return {
    async replaceLink({ label: image, name: lazyName, path }, options) {
      const rawBytes = (await stat(path)).size;
      const isReplaced = await placer.replaceLink({ image, lazyName, name: basename(path), rawBytes }, options);
      if (isReplaced) logger.info('replaced the link to a lazy file with the complete base file', { image });
      return isReplaced;
    },
    async checkLink({ label: image, name: lazyName, mayRemove }, options) {
      const state = await placer.checkLink({ image, lazyName, mayRemove }, options);
      if (state === 'removed') logger.info('removed the unused base file of a snapshot', { image });
      return state;
    },
    findInstances: ({ label }, options) => placer.findInstances(label, options),
  };
}
