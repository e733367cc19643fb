import { digestOf, limits } from '@quarry/content';
import type { Manifest, PackId, PackCache } from '@quarry/content';
import type { AbortOptions } from '@quarry/runtime';

const CONTEXT = Buffer.from('quarry content secret v1\0', 'latin1');
/** Number of digests that are hashed together. They take 4 MiB, and stand for about 8 GiB of an image. */
const WINDOW_CHUNKS = 2 ** 17;

/** Consecutive chunks of a pack. `at` is the number of chunks before them in their window. */
interface Run {
  readonly pack: PackId;
  readonly first: number;
  readonly count: number;
  readonly at: number;
}

/**
 * Covers the digests of all chunks in order. It is equal for two manifests that put the chunks into other packs. Each
 * window is hashed after the result of the one before, so only one window and one descriptor are in memory.
 * Resolves to undefined if the cache lacks a descriptor.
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

/** The last window is not full, and may be empty. */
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
