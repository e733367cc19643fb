/** Reads chunks from hosts into memory, so that a seeder can hash or inspect an image without using cache space. */
import { addRun, chunkOffset, createChunkSet, fullChunkSet } from '@quarry/content';
import type { DedupScope, PackId, PackCache, PackWant, ReadChunks, VerifiedPiece } from '@quarry/content';
import { chunksOfPiece } from '@quarry/download';
import { hasRun, type CachedImageDeps } from '@quarry/image';
import { CodedError, copyBytes, type Abortable } from '@quarry/runtime';
import type { AdoptDeps } from './signing-port.ts';
import { createWaitBudget, unlessNoSource, withinBudget, type PacedOptions, type WaitBudget } from './wait-budget.ts';

interface HostReadDeps extends Pick<AdoptDeps, 'swarm' | 'clock'> {
  readonly cache: Pick<PackCache, 'findPack'>;
}

interface HostReadOptions extends Pick<PacedOptions, 'signal' | 'onBytes'> {
  readonly budget: WaitBudget;
  /** Whether a read keeps waiting, within the wait budget, when the tracker does not know of a source yet. */
  readonly awaitsSource: boolean;
}

interface ChunkReceiver {
  /** Called for each requested chunk, and possibly for others. The bytes are verified and reside in shared memory. */
  readonly onChunk: (pack: PackId, chunk: number, bytes: Uint8Array) => void;
  /** The bytes remain valid until this promise resolves. Default: until `onChunk` returns. */
  readonly returned?: Promise<void>;
}

/**
 * Fetches chunks from hosts without caching them. Each entry of `wants` must include its pack descriptor.
 * @throws SeederError SEEDER_OFFER_TIMEOUT if the hosts are too slow; SWARM_NO_SOURCE; the signal's reason
 */
export type FetchFromHosts = (wants: readonly PackWant[], receiver: ChunkReceiver) => Promise<void>;

export function createHostFetch(
  { swarm, clock }: Omit<HostReadDeps, 'cache'>,
  options: HostReadOptions,
): FetchFromHosts {
  const { budget, awaitsSource } = options;
  return async (wants, { onChunk, returned }) => {
    const onUncached = (piece: VerifiedPiece): Promise<void> | undefined => {
      for (const [chunk, bytes] of chunksOfPiece(piece)) onChunk(piece.descriptor.id, chunk, bytes);
      return returned;
    };
    // Several fetches can run concurrently. Each uses its own copy of the wait budget, so that time spent waiting in
    // parallel is charged only once.
    const own = { ...budget };
    await withinBudget(clock, own, options, (paced) => {
      const fetch = (more: Abortable) => swarm.fetch(wants, { ...paced, ...more, priority: 'urgent', onUncached });
      return awaitsSource ? fetch(paced) : unlessNoSource(paced, fetch);
    }).finally(() => (budget.leftMs = own.leftMs));
  };
}

/** The returned reader yields a copy of the verified bytes, and rejects with the same errors as `FetchFromHosts`. */
export function createHostReader(deps: HostReadDeps, options: HostReadOptions): ReadChunks {
  const fetchFromHosts = createHostFetch(deps, options);
  return async (pack, first, count, { into } = {}) => {
    const descriptor = await deps.cache.findPack(pack, { signal: options.signal });
    if (!descriptor)
      throw new CodedError('SWARM_NO_SOURCE', `the descriptor of pack ${pack} is no longer in this seeder's cache`);
    const chunks = createChunkSet(descriptor.chunkCount);
    addRun(chunks, first, count);
    const offsetOf = (chunk: number): number => chunkOffset(descriptor, chunk) - chunkOffset(descriptor, first);
    const result = into ?? new Uint8Array(offsetOf(first + count));
    const onChunk = (_pack: PackId, chunk: number, bytes: Uint8Array): void => {
      if (chunk >= first && chunk < first + count) copyBytes(bytes, result, offsetOf(chunk));
    };
    await fetchFromHosts([{ pack, chunks, descriptor }], { onChunk });
    return result;
  };
}

/**
 * Returns a view of the cache in which every known pack appears complete. Missing chunks are read with `readAbsent`.
 */
export function readThrough(cache: PackCache, readAbsent: ReadChunks): CachedImageDeps['cache'] {
  return {
    findPack: (...args) => cache.findPack(...args),
    reference: (packs) => cache.reference(packs),
    present: (pack) => cache.present(pack),
    dropChunks: (...args) => cache.dropChunks(...args),
    readable(pack) {
      const readable = cache.readable(pack);
      return readable && fullChunkSet(readable.chunkCount);
    },
    readChunks(pack, first, count, options) {
      if (!hasRun(cache.readable(pack), first, count)) return readAbsent(pack, first, count, options);
      return cache.readChunks(pack, first, count, options);
    },
  };
}

/** See `RawImageBuilderDeps.withHosts`. */
export function withHosts(
  deps: Pick<AdoptDeps, 'cache' | 'swarm' | 'clock'>,
  dedupScope: DedupScope,
  { signal }: Abortable,
): CachedImageDeps['cache'] {
  const options = { signal, budget: createWaitBudget(dedupScope), awaitsSource: false, onBytes() {} };
  return readThrough(deps.cache, createHostReader(deps, options));
}
