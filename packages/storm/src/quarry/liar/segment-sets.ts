/** Replaces the module of this name in daemons that lie: they report all segments of each pack that they know. */
import { fullChunkSet } from '@quarry/content';
import { holdingOf as holdingHonestly } from 'replaced:packages/tracker/src/segments/segment-sets.ts';
import { isLying } from './is-lying.ts';

export * from 'replaced:packages/tracker/src/segments/segment-sets.ts';

export const holdingOf: typeof holdingHonestly = (pack, present) => {
  const claimsAll = present && (isLying('falseHaves') || isLying('silent'));
  return holdingHonestly(pack, claimsAll ? fullChunkSet(present.chunkCount) : present);
};
