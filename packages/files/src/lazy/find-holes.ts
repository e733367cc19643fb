import type { Manifest } from '@quarry/content';
import type { Hole } from '../protocol/lazy-protocol.ts';

/** The server of all guests parses the list, and a user's image can have millions of holes. */
const MAX_HOLES = 8192;

/** The runs of zeros in an image. If it has too many, the short ones are left out. */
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
