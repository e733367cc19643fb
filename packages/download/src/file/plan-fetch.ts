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

/** If a pack lacks more chunks than this, a sample is looked up first. See findElsewhere. */
const SAMPLED_FROM = 512;
const SAMPLE_STEP = 8;

/** A chunk that another pack of this host holds under the same digest. */
export interface LocalCopy {
  readonly from: ChunkLocation;
  readonly chunk: number;
}

/** The chunks that a pack lacks and that other packs of this host have, in order of chunk. */
export interface PackCopies {
  readonly pack: PackId;
  readonly copies: readonly LocalCopy[];
}

/** Bytes are plain bytes of chunks, each counted once. */
export interface FetchPlan {
  readonly wantedBytes: number;
  readonly presentBytes: number;
  readonly copies: readonly PackCopies[];
  /** For the swarm; packs in the order in which the image needs them. */
  readonly wants: readonly PackWant[];
}

/**
 * Decides for each chunk of an image whether it is here, can be copied from another pack of this host, or must be
 * fetched. Copies come only from public packs, and from private packs that the author of the pack may read too. Changes
 * nothing. The packs need not be in the cache yet.
 * `sameImage`: the packs of another manifest of the same image. Their readers may read these chunks, too.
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

/** Adds chunks to a plan's wants that could not be copied after all. */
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
 * Most packs share nothing with this host, and the first byte waits for the answer. So only a sample of chunks is
 * looked up first, and the rest only if one of the sample is found. Shared chunks usually lie together (Lillibridge et
 * al., Sparse Indexing, FAST 2009): a run as long as the sample's step is always found.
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
