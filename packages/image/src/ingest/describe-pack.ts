import { chunkDigest, createPackDescriptor, isSameOwnSalt, packSalt } from '@quarry/content';
import type { DedupScope, PackDescriptor, PackId, PackCache } from '@quarry/content';

/** Maximum number of a pack's chunks that are sampled to find similar packs. */
const MAX_SAMPLES = 512;

/**
 * Creates the descriptor of a new pack. The salt of a private pack includes proofs that this host can read the local
 * packs that share the most chunks with it. Other hosts that have those packs can then copy the shared chunks from
 * their own disks. `seed` is undefined for a public pack.
 */
export async function describePack(
  cache: Pick<PackCache, 'findChunks' | 'findPack' | 'access'>,
  parts: { readonly dedupScope: DedupScope; readonly digests: Uint8Array; readonly lengths: readonly number[] },
  { seed, signal }: { readonly seed?: Uint8Array | undefined; readonly signal?: AbortSignal | undefined },
): Promise<PackDescriptor> {
  if (!seed) return createPackDescriptor(parts);
  const withoutSources = createPackDescriptor({ ...parts, salt: packSalt(seed, parts.digests, []) });
  const step = Math.ceil(withoutSources.chunkCount / MAX_SAMPLES);
  const sample = Array.from({ length: Math.ceil(withoutSources.chunkCount / step) }, (_, i) =>
    chunkDigest(withoutSources, i * step),
  );
  const counts = new Map<PackId, number>();
  const count = (pack: PackId): false => {
    counts.set(pack, (counts.get(pack) ?? 0) + 1);
    return false; // continue with the other packs that contain the chunk
  };
  const digests = Buffer.concat(sample);
  const scopes = [parts.dedupScope];
  await cache.findChunks(digests, { scopes, where: count, allowAbsent: true, signal });
  if (counts.size === 0) return withoutSources;
  const ranked = [...counts].sort((a, b) => b[1] - a[1]);
  // Reuse the earlier pack when the same image is ingested again, even if the cache has changed since.
  for (const [pack, found] of ranked) {
    const earlier = found === ranked[0]?.[1] ? await cache.findPack(pack, { signal }) : undefined;
    if (!earlier?.salt || !withoutSources.salt || !isSameOwnSalt(earlier.salt, withoutSources.salt)) continue;
    // Compare the ID too, because any reader of that pack could copy its salt into a pack with different chunks.
    if (createPackDescriptor({ ...parts, salt: earlier.salt }).id === pack) return earlier;
  }
  // Prefer the oldest pack that contains a chunk. It usually belongs to the base image, which is on more hosts than any
  // snapshot.
  const oldest = new Set((await cache.findChunks(digests, { scopes, signal })).map((location) => location?.pack));
  ranked.sort(([a], [b]) => Number(oldest.has(b)) - Number(oldest.has(a)));
  const sources = ranked.flatMap(([pack]) => {
    const access = cache.access(pack);
    return access?.kind === 'secret' ? [access.secret] : [];
  });
  return createPackDescriptor({ ...parts, salt: packSalt(seed, parts.digests, sources) });
}
