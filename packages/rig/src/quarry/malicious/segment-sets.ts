/**
 * Replaces the module of the same name in a malicious daemon, which claims to hold every segment of each pack that it
 * knows about.
 */
import { fullChunkSet } from '@quarry/content';
import {
  chunksIn as honestChunksIn,
  holdingOf as honestHoldingOf,
} from 'replaced:packages/tracker/src/segments/segment-sets.ts';
import { isMisbehaving } from './is-misbehaving.ts';

export * from 'replaced:packages/tracker/src/segments/segment-sets.ts';

const claimsAll = (): boolean => isMisbehaving('falseHaves') || isMisbehaving('silent');

export const holdingOf: typeof honestHoldingOf = (pack, present) =>
  honestHoldingOf(pack, present && claimsAll() ? fullChunkSet(present.chunkCount) : present);

/**
 * Reports no needed chunks while misbehaving, because they would show the tracker that a claimed segment is missing.
 */
export const chunksIn: typeof honestChunksIn = (set, segment) => (claimsAll() ? [] : honestChunksIn(set, segment));
