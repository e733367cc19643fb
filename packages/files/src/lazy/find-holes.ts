import type { Manifest } from '@quarry/content';
import type { Hole } from '../protocol/lazy-protocol.ts';

/**
 * Limits the list of holes, because a user's image can have millions and the FUSE server that parses it is shared by
 * all guests.
 */
const MAX_HOLES = 8192;

/** Returns the zero runs of an image. If there are too many, the shortest are omitted. */
export function findHoles({ extents, imageBytes }: Manifest, maxHoles: number = MAX_HOLES): Hole[] {
  for (let minBytes = 4096; ; minBytes *= 2) {
    const holes: Hole[] = [];
    for (let i = 0; i < extents.count && holes.length <= maxHoles; i += 1) {
      const from = extents.offsets[i] ?? 0;
      const to = extents.offsets[i + 1] ?? imageBytes;
      if (extents.packs[i] === -1 && to - from >= minBytes) holes.push([from, to]);
    }
    if (holes.length <= maxHoles) return holes;
  }
}
