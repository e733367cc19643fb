/** Replaces the module of this name in daemons that lie: they report all segments of each pack that they know. */
import { fullChunkSet } from '@quarry/content';
import {
  chunksIn as honestChunksIn,
  holdingOf as honestHoldingOf,
} from 'replaced:packages/tracker/src/segments/segment-sets.ts';
import { isLying } from './is-lying.ts';

export * from 'replaced:packages/tracker/src/segments/segment-sets.ts';

const claimsAll = (): boolean => isLying('falseHaves') || isLying('silent');

export const holdingOf: typeof honestHoldingOf = (pack, present) =>
  honestHoldingOf(pack, present && claimsAll() ? fullChunkSet(present.chunkCount) : present);

/** A need would tell the tracker that the host lacks a segment. */
export const chunksIn: typeof honestChunksIn = (set, segment) => (claimsAll() ? [] : honestChunksIn(set, segment));
