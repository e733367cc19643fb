import { chunkDigest, createPackDescriptor, isSameOwnSalt, packSalt } from '@quarry/content';
import type { DedupScope, PackDescriptor, PackId, PackCache } from '@quarry/content';

/** Maximum number of chunks of a pack that are looked up to find similar packs. */
const MAX_SAMPLES = 512;

/**
 * Creates the descriptor of a new pack. A private pack names the packs of this host with the most chunks in common, so
 * that other hosts may copy these chunks from their own disk. `seed` is undefined for a public pack.
 */
export async function describePack(
  cache: Pick<PackCache, 'findChunks' | 'findPack' | 'access'>,
  parts: { readonly dedupScope: DedupScope; readonly digests: Uint8Array; readonly lengths: readonly number[] },
  { seed, signal }: { readonly seed?: Uint8Array | undefined; readonly signal?: AbortSignal | undefined },
): Promise<PackDescriptor> {
  if (!seed) return createPackDescriptor(parts);
  const alone = createPackDescriptor({ ...parts, salt: packSalt(seed, parts.digests, []) });
  const step = Math.ceil(alone.chunkCount / MAX_SAMPLES);
  const sample = Array.from({ length: Math.ceil(alone.chunkCount / step) }, (_, i) => chunkDigest(alone, i * step));
  const counts = new Map<PackId, number>();
  const count = (pack: PackId): false => {
    counts.set(pack, (counts.get(pack) ?? 0) + 1);
    return false; // the search continues with the other packs that have the chunk
  };
  const digests = Buffer.concat(sample);
  const scopes = [parts.dedupScope];
  await cache.findChunks(digests, { scopes, where: count, signal });
  if (counts.size === 0) return alone;
  const ranked = [...counts].sort((a, b) => b[1] - a[1]);
  // The same image gets the same pack again, although the cache has changed since.
  for (const [pack, found] of ranked) {
    const earlier = found === ranked[0]?.[1] ? await cache.findPack(pack, { signal }) : undefined;
    if (!earlier?.salt || !alone.salt || !isSameOwnSalt(earlier.salt, alone.salt)) continue;
    // A reader of that pack can copy its salt into a pack with other chunks.
    if (createPackDescriptor({ ...parts, salt: earlier.salt }).id === pack) return earlier;
  }
  // The oldest pack with a chunk is usually that of the base image, which more hosts have than any snapshot.
  const oldest = new Set((await cache.findChunks(digests, { scopes, signal })).map((location) => location?.pack));
  ranked.sort(([a], [b]) => Number(oldest.has(b)) - Number(oldest.has(a)));
  const sources = ranked.flatMap(([pack]) => {
    const access = cache.access(pack);
    return access?.kind === 'secret' ? [access.secret] : [];
  });
  return createPackDescriptor({ ...parts, salt: packSalt(seed, parts.digests, sources) });
}
