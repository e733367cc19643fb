import { digestOf, limits } from '@quarry/content';
import type { Manifest, PackId, PackCache } from '@quarry/content';
import type { AbortOptions } from '@quarry/runtime';

const CONTEXT = Buffer.from('quarry content secret v1\0', 'latin1');
/** Number of chunk digests that are hashed at a time. They occupy 4 MiB and cover about 8 GiB of an image. */
const WINDOW_CHUNKS = 2 ** 17;

/** Consecutive chunks of one pack. `at` is the index of the first one within its window. */
interface Run {
  readonly pack: PackId;
  readonly first: number;
  readonly count: number;
  readonly at: number;
}

/**
 * Computes a digest over all of an image's chunk digests in order, so the result does not depend on how a manifest
 * groups the chunks into packs. Each window of digests is hashed together with the previous result, which keeps only
 * one window and one descriptor in memory. Resolves to undefined if a descriptor is missing from the cache.
 */
export async function digestOfContent(
  cache: Pick<PackCache, 'findPack'>,
  manifest: Manifest,
  options: AbortOptions = {},
): Promise<Uint8Array | undefined> {
  const { digestBytes } = limits;
  let digest: Uint8Array = CONTEXT;
  for (const { runs, chunkCount } of windowsOf(manifest)) {
    const bytes = new Uint8Array(digest.length + chunkCount * digestBytes);
    bytes.set(digest);
    for (const [pack, ofPack] of Map.groupBy(runs, (run) => run.pack)) {
      const descriptor = await cache.findPack(pack, options);
      if (!descriptor) return undefined;
      for (const { first, count, at } of ofPack) {
        const digests = descriptor.digests.subarray(first * digestBytes, (first + count) * digestBytes);
        bytes.set(digests, digest.length + at * digestBytes);
      }
    }
    digest = digestOf(bytes);
  }
  return digest;
}

/**
 * Splits the manifest's chunks into windows of `WINDOW_CHUNKS`. The last window is always partial, and can be empty.
 */
function* windowsOf({ packs, extents }: Manifest): Generator<{ readonly runs: Run[]; readonly chunkCount: number }> {
  let runs: Run[] = [];
  let at = 0;
  for (let extent = 0; extent < extents.count; extent += 1) {
    const pack = packs[extents.packs[extent] ?? -1];
    if (!pack) continue;
    let first = extents.firstChunks[extent] ?? 0;
    const end = first + (extents.chunkCounts[extent] ?? 0);
    while (first < end) {
      const count = Math.min(end - first, WINDOW_CHUNKS - at);
      runs.push({ pack, first, count, at });
      first += count;
      at += count;
      if (at < WINDOW_CHUNKS) continue;
      yield { runs, chunkCount: at };
      runs = [];
      at = 0;
    }
  }
  yield { runs, chunkCount: at };
}
