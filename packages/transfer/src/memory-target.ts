import { chunkLength, hasChunk, segmentChunks } from '@quarry/content';
import type { WriteTarget, SegmentRequest } from '@quarry/content';

/** Creates the write target for `SegmentRequest.into`, which is not backed by a file. */
export function memoryTarget({ descriptor, segment, chunks }: SegmentRequest): WriteTarget {
  const { first, count } = segmentChunks(descriptor.chunkCount, segment);
  const isWanted = new Uint8Array(count).map((_, i) => Number(hasChunk(chunks, first + i)));
  const positions = new Float64Array(count);
  for (let i = 0, at = 0; i < count; i += 1) {
    positions[i] = at;
    if (isWanted[i]) at += chunkLength(descriptor, first + i);
  }
  return {
    fds: new Int32Array(count).fill(-1),
    positions,
    isWanted,
    isWritten: new Uint8Array(count),
    announcements: new Int32Array(1),
  };
}
