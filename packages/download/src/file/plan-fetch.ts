import {
  addChunk,
  chunkDigest,
  chunksOf,
  copyChunkSet,
  createChunkSet,
  isEmpty,
  limits,
  minus,
  plainBytesOf,
  provenSources,
  publicScope,
  removeChunk,
} from '@quarry/content';
import type { ChunkLocation, ChunkSet, PackDescriptor, PackId, PackCache, PackWant } from '@quarry/content';
import type { AbortOptions } from '@quarry/runtime';

/** If a pack is missing more chunks than this, only a sample is looked up at first. See `findElsewhere`. */
const SAMPLED_FROM = 512;
const SAMPLE_STEP = 8;

/** A chunk that another local pack already stores under the same digest. */
export interface LocalCopy {
  readonly from: ChunkLocation;
  readonly chunk: number;
}

/** The chunks that a pack is missing and that can be copied from other local packs, in chunk order. */
export interface PackCopies {
  readonly pack: PackId;
  readonly copies: readonly LocalCopy[];
}

/** Byte counts are uncompressed chunk sizes, with each chunk counted once. */
export interface FetchPlan {
  readonly wantedBytes: number;
  readonly presentBytes: number;
  readonly copies: readonly PackCopies[];
  /** The chunks to fetch from the swarm, with packs in the order in which the image needs them. */
  readonly wants: readonly PackWant[];
}

/**
 * Classifies each needed chunk as already cached, copyable from another local pack, or to be fetched. Chunks are copied
 * only from public packs, and from private packs that the target pack's author is also allowed to read. Planning has no
 * side effects, and the packs do not have to be in the cache yet.
 *
 * `sameImage` lists the packs of another manifest of the same image. They are always valid sources, because their
 * readers are allowed to read the same chunks.
 */
export async function planFetch(
  deps: { readonly cache: Pick<PackCache, 'present' | 'findChunks' | 'access'> },
  needs: ReadonlyMap<PackId, ChunkSet>,
  descriptorOf: (pack: PackId) => PackDescriptor,
  options: AbortOptions & { readonly sameImage?: ReadonlySet<PackId> | undefined } = {},
): Promise<FetchPlan> {
  const { cache } = deps;
  const copies: PackCopies[] = [];
  const wants: PackWant[] = [];
  let wantedBytes = 0;
  let presentBytes = 0;
  for (const [pack, need] of needs) {
    const descriptor = descriptorOf(pack);
    const present = cache.present(pack);
    const missing = present ? minus(need, present) : copyChunkSet(need);
    const neededBytes = plainBytesOf(descriptor, need);
    wantedBytes += neededBytes;
    presentBytes += neededBytes - plainBytesOf(descriptor, missing);
    if (isEmpty(missing)) continue;
    const found = await findElsewhere(cache, descriptor, missing, options);
    for (const { chunk } of found) removeChunk(missing, chunk);
    if (found.length > 0) copies.push({ pack, copies: found });
    if (!isEmpty(missing)) wants.push({ pack, chunks: missing });
  }
  return { wantedBytes, presentBytes, copies, wants };
}

/** Adds chunks whose local copy failed to the chunks that a plan fetches from the swarm. */
export function withWants(
  wants: readonly PackWant[],
  pack: PackId,
  chunkCount: number,
  chunks: readonly number[],
): readonly PackWant[] {
  if (chunks.length === 0) return wants;
  const known = wants.find((want) => want.pack === pack);
  const set = known ? copyChunkSet(known.chunks) : createChunkSet(chunkCount);
  for (const chunk of chunks) addChunk(set, chunk);
  const want = { pack, chunks: set };
  return known ? wants.map((other) => (other === known ? want : other)) : [...wants, want];
}

/**
 * Finds missing chunks in other local packs. Most packs share nothing with the local cache, and this lookup delays the
 * first byte, so a sample is looked up first and the remaining chunks only if the sample has a hit. Duplicate chunks
 * tend to be contiguous (Lillibridge et al., Sparse Indexing, FAST 2009), and a run of at least `SAMPLE_STEP` chunks is
 * always found.
 */
async function findElsewhere(
  cache: Pick<PackCache, 'findChunks' | 'access'>,
  descriptor: PackDescriptor,
  missing: ChunkSet,
  { signal, sameImage }: AbortOptions & { readonly sameImage?: ReadonlySet<PackId> | undefined },
): Promise<readonly LocalCopy[]> {
  const scopes = descriptor.dedupScope === publicScope ? [publicScope] : [descriptor.dedupScope, publicScope];
  const isProven = provenSources(descriptor);
  const verdicts = new Map<PackId, boolean>();
  const where = (pack: PackId): boolean => {
    if (sameImage?.has(pack)) return true;
    const access = cache.access(pack);
    if (access?.kind !== 'secret') return access?.kind === 'open';
    if (!verdicts.has(pack)) verdicts.set(pack, isProven(access.secret));
    return verdicts.get(pack) === true;
  };
  const find = async (chunks: readonly number[]): Promise<readonly LocalCopy[]> => {
    const found = await cache.findChunks(digestsOf(descriptor, chunks), { scopes, where, signal });
    return found.flatMap((from, i) =>
      from && from.pack !== descriptor.id ? [{ from, chunk: chunks[i] as number }] : [],
    );
  };
  const chunks = [...chunksOf(missing)];
  if (chunks.length > SAMPLED_FROM && !sameImage) {
    const sample = await find(chunks.filter((_, i) => i % SAMPLE_STEP === 0));
    if (sample.length === 0) return sample;
  }
  return find(chunks);
}

function digestsOf(descriptor: PackDescriptor, chunks: readonly number[]): Uint8Array {
  if (chunks.length === descriptor.chunkCount) return descriptor.digests;
  const digests = new Uint8Array(chunks.length * limits.digestBytes);
  for (const [i, chunk] of chunks.entries()) digests.set(chunkDigest(descriptor, chunk), i * limits.digestBytes);
  return digests;
}
