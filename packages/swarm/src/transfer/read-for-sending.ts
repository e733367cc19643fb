import {
  addChunk,
  chunkDigest,
  chunkLength,
  createChunkSet,
  digestEquals,
  digestOf,
  fullPieceMask,
} from '@quarry/content';
import type { Encoding, PackDescriptor, PackId, PackStore, StoredPiece } from '@quarry/content';
import { errorCode } from '@quarry/runtime';
import type { BufferBank, Logger } from '@quarry/runtime';

/** Caches the descriptors of recently served packs, because the store reads them from disk. */
export interface DescriptorCache {
  find(pack: PackId, waiting: { readonly signal?: AbortSignal | undefined }): Promise<PackDescriptor | undefined>;
}

export function createDescriptorCache(store: PackStore, options: { readonly maxEntries: number }): DescriptorCache {
  const cached = new Map<PackId, PackDescriptor>();
  return {
    async find(pack, waiting) {
      const known = cached.get(pack);
      if (!store.present(pack)) {
        // The pack was deleted.
        cached.delete(pack);
        return undefined;
      }
      if (known) {
        cached.delete(pack);
        cached.set(pack, known);
        return known;
      }
      const found = await store.findPack(pack, waiting);
      if (!found) return undefined;
      cached.set(pack, found);
      if (cached.size > options.maxEntries) for (const oldest of [...cached.keys()].slice(0, 1)) cached.delete(oldest);
      return found;
    },
  };
}

/** A piece to send, in a buffer of the bank. Call `release` or `drop` once. */
export interface OutgoingPiece {
  readonly encoding: Encoding;
  readonly bytes: Uint8Array;
  /** Uncompressed size of the chunks. */
  readonly plainBytes: number;
  /** Returns the buffer for reuse. `returned`: see `PacedAnswer.release`. */
  release(returned: Uint8Array): void;
  /** Gives up the buffer without reuse, because the connection may still read it. */
  drop(): void;
}

export interface ReadDeps {
  readonly store: PackStore;
  readonly logger: Logger;
  readonly buffers: BufferBank;
}

export interface WantedPiece {
  readonly descriptor: PackDescriptor;
  readonly piece: number;
  readonly mask: number;
  /** Number of following pieces of which the same chunks are wanted. They are read uncompressed. Default: 0. */
  readonly more?: number;
  /** Whether to hash plain bytes before sending. Peers forgive a bad piece unless they asked for a check. */
  readonly mustCheck: boolean;
}

/**
 * Reads the chunks of a piece from the store. Returns undefined if some are missing. A complete compressed piece is
 * sent as stored, because the store has checked it.
 * With `mustCheck` uncompressed bytes are hashed. Bad chunks are dropped from the store, and fetched again.
 */
export async function readForSending(
  deps: ReadDeps,
  wanted: WantedPiece,
  { signal }: { readonly signal?: AbortSignal | undefined },
): Promise<OutgoingPiece | undefined> {
  const { store, buffers } = deps;
  const { descriptor, piece, mask, more = 0 } = wanted;
  const runs = runsOf(wanted);
  const plainBytes = runs.reduce((sum, { bytes }) => sum + bytes, 0);
  const buffer = await buffers.take(plainBytes, { signal });
  try {
    const { encoding, bytes } = await (more === 0 && mask === fullPieceMask(descriptor, piece)
      ? store.readStored(descriptor.id, piece, { into: buffer, signal })
      : readRuns(store, descriptor.id, runs, buffer, signal));
    if (encoding === 'zstd' || (await areGood(deps, wanted, bytes))) {
      // The network takes the memory away, so it must not be the store's.
      if (bytes.buffer !== buffer.buffer) throw new TypeError('the store has not used the given buffer');
      const release = (returned: Uint8Array): void => {
        buffers.moved(buffer, returned);
        buffers.give(returned);
      };
      return { encoding, bytes, plainBytes, release, drop: () => buffers.drop(buffer) };
    }
  } catch (error) {
    buffers.give(buffer);
    const code = errorCode(error);
    if (code === 'STORE_CHUNK_ABSENT' || code === 'STORE_PACK_UNKNOWN') return undefined;
    throw error;
  }
  buffers.give(buffer);
  return undefined;
}

interface ChunkRun {
  readonly first: number;
  count: number;
  bytes: number;
}

/** The wanted chunks, as runs of consecutive ones. */
function runsOf({ descriptor, piece, mask, more = 0 }: WantedPiece): ChunkRun[] {
  const { chunksPerPiece } = descriptor;
  const runs: ChunkRun[] = [];
  for (let chunk = piece * chunksPerPiece; chunk < (piece + 1 + more) * chunksPerPiece; chunk += 1) {
    if (((mask >> (chunk % chunksPerPiece)) & 1) === 0) continue;
    let run = runs.at(-1);
    if (!run || run.first + run.count < chunk) runs.push((run = { first: chunk, count: 0, bytes: 0 }));
    run.count += 1;
    run.bytes += chunkLength(descriptor, chunk);
  }
  return runs;
}

async function readRuns(
  store: PackStore,
  pack: PackId,
  runs: readonly ChunkRun[],
  into: Uint8Array,
  signal: AbortSignal | undefined,
): Promise<StoredPiece> {
  let at = 0;
  for (const { first, count, bytes } of runs) {
    await store.readChunks(pack, first, count, { into: into.subarray(at, at + bytes), signal });
    at += bytes;
  }
  return { encoding: 'plain', bytes: into };
}

async function areGood(deps: ReadDeps, wanted: WantedPiece, bytes: Uint8Array): Promise<boolean> {
  const { descriptor, mustCheck } = wanted;
  const bad = mustCheck ? badChunks(descriptor, runsOf(wanted), bytes) : [];
  if (bad.length === 0) return true;
  deps.logger.error('deleted damaged chunks from the store', { pack: descriptor.id, chunks: bad });
  const dropped = createChunkSet(descriptor.chunkCount);
  for (const chunk of bad) addChunk(dropped, chunk);
  await deps.store.dropChunks(descriptor.id, dropped);
  return false;
}

function badChunks(descriptor: PackDescriptor, runs: readonly ChunkRun[], bytes: Uint8Array): number[] {
  const bad: number[] = [];
  let at = 0;
  for (const { first, count } of runs) {
    for (let chunk = first; chunk < first + count; chunk += 1) {
      const length = chunkLength(descriptor, chunk);
      if (!digestEquals(digestOf(bytes.subarray(at, at + length)), chunkDigest(descriptor, chunk))) bad.push(chunk);
      at += length;
    }
  }
  return bad;
}
