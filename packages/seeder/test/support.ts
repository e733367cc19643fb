import { imageRef, publicScope } from '@quarry/content';
import type { ListedImage } from '../src/index.ts';
import type { ReadSlots } from '../src/read-order.ts';

/** Read slots with no read in progress. */
export const IDLE: ReadSlots = { busy: new Set() };

export function listedImage(name: string, facts: Partial<ListedImage> = {}): ListedImage {
  return {
    ref: imageRef(name),
    name,
    status: 'active',
    imageBytes: 1000,
    content: `sha512=${name}`,
    dedupScope: publicScope,
    visibility: 'public',
    owner: 'alpha',
    tags: [],
    properties: {},
    createdAtMs: 1000,
    updatedAtMs: 1000,
    ...facts,
  };
}
