import {
  addChunk,
  chunkDigest,
  ContentError,
  createChunkSet,
  digestEquals,
  digestOf,
  verifyPiece,
} from '@quarry/content';
import type { ChunkLocation, PackDescriptor, PackCache, VerifiedPiece } from '@quarry/content';
import { freeBytes } from '@quarry/content/chunk-bytes';
import { errorCode, type Logger } from '@quarry/runtime';
import { cacheFailure } from '@quarry/image';
import type { LocalCopy, PackCopies } from './plan-fetch.ts';

export interface CopyDeps {
  readonly cache: PackCache;
  readonly logger: Logger;
}

interface ReadCopy extends LocalCopy {
  readonly bytes: Uint8Array;
}

/**
 * Copies chunks from other local packs into a pack, one piece at a time, and verifies their digests. Returns the chunks
 * that were missing or corrupt in the source pack and must be fetched instead.
 */
export async function copyLocal(
  deps: CopyDeps,
  descriptor: PackDescriptor,
  { copies }: PackCopies,
  options: { readonly signal?: AbortSignal | undefined; readonly onCopied?: (bytes: number) => void } = {},
): Promise<readonly number[]> {
  const { signal } = options;
  const failedChunks: number[] = [];
  for (const [piece, group] of Map.groupBy(copies, ({ chunk }) => Math.floor(chunk / descriptor.chunksPerPiece))) {
    signal?.throwIfAborted();
    const read = (await Promise.all(runsOf(group).map((run) => readRun(deps, descriptor, run, signal)))).flat();
    const verified = await verifyCopies(deps, descriptor, piece, read, signal);
    for (const { chunk } of group)
      if (!isIn(verified, chunk - piece * descriptor.chunksPerPiece)) failedChunks.push(chunk);
    if (!verified) continue;
    await deps.cache.writePiece(verified, { signal }).catch((error: unknown) => {
      throw cacheFailure('copying chunks between packs', error, signal);
    });
    // Left to the garbage collector, these buffers would cost more CPU time than the copy itself.
    for (const { bytes } of [...read, verified]) freeBytes(bytes);
    options.onCopied?.(verified.plainBytes);
  }
  return failedChunks;
}

/**
 * Reads adjacent chunks in a single call. If some were evicted after planning, falls back to reading them individually.
 */
async function readRun(
  deps: CopyDeps,
  descriptor: PackDescriptor,
  run: readonly LocalCopy[],
  signal: AbortSignal | undefined,
): Promise<ReadCopy[]> {
  const [first] = run;
  if (!first) return [];
  const { offsets } = descriptor;
  const start = offsets[first.chunk] ?? 0;
  try {
    const bytes = await deps.cache.readChunks(first.from.pack, first.from.chunk, run.length, { signal });
    return run.map((copy) => ({
      ...copy,
      bytes: bytes.subarray((offsets[copy.chunk] ?? 0) - start, (offsets[copy.chunk + 1] ?? 0) - start),
    }));
  } catch (error) {
    const code = errorCode(error);
    if (code !== 'CACHE_CHUNK_ABSENT' && code !== 'CACHE_PACK_UNKNOWN') {
      throw cacheFailure('copying chunks between packs', error, signal);
    }
    if (run.length === 1) return [];
    return (await Promise.all(run.map((copy) => readRun(deps, descriptor, [copy], signal)))).flat();
  }
}

/** Verifies the chunks as one piece. Corrupt chunks are omitted from the result and deleted from their source pack. */
async function verifyCopies(
  deps: CopyDeps,
  descriptor: PackDescriptor,
  piece: number,
  read: readonly ReadCopy[],
  signal: AbortSignal | undefined,
): Promise<VerifiedPiece | undefined> {
  for (let left = read; left.length > 0;) {
    let mask = 0;
    for (const { chunk } of left) mask |= 1 << (chunk - piece * descriptor.chunksPerPiece);
    try {
      return verifyPiece(descriptor, piece, mask, Buffer.concat(left.map(({ bytes }) => bytes)));
    } catch (error) {
      const bad =
        error instanceof ContentError ? left.find(({ chunk }) => chunk === error.details['chunk']) : undefined;
      if (!bad) throw error;
      await dropIfDamaged(deps, bad.from, chunkDigest(descriptor, bad.chunk), signal);
      left = left.filter((copy) => copy !== bad);
    }
  }
  return undefined;
}

/**
 * Deletes a source chunk if it is corrupt. The chunk is first reread individually, because the descriptor came from
 * another host and its chunk lengths may be incorrect.
 */
async function dropIfDamaged(
  { cache, logger }: CopyDeps,
  { pack, chunk }: ChunkLocation,
  digest: Uint8Array,
  signal: AbortSignal | undefined,
): Promise<void> {
  // If the chunk was evicted, there is nothing to check.
  const bytes = await cache.readChunks(pack, chunk, 1, { signal }).catch(() => undefined);
  if (!bytes || digestEquals(digestOf(bytes), digest)) return;
  logger.warn('found a corrupt chunk in the cache', { pack, chunk });
  const present = cache.present(pack);
  if (!present) return;
  const bad = createChunkSet(present.chunkCount);
  addChunk(bad, chunk);
  await cache.dropChunks(pack, bad, { signal }).catch((error: unknown) => {
    throw cacheFailure('deleting a corrupt chunk', error, signal);
  });
}

/** Groups chunks that are adjacent in both the source pack and the target pack. */
function runsOf(group: readonly LocalCopy[]): LocalCopy[][] {
  const runs: LocalCopy[][] = [];
  for (const copy of group) {
    const last = runs.at(-1)?.at(-1);
    const isAdjacent =
      last?.from.pack === copy.from.pack && last.from.chunk + 1 === copy.from.chunk && last.chunk + 1 === copy.chunk;
    if (isAdjacent) runs.at(-1)?.push(copy);
    else runs.push([copy]);
  }
  return runs;
}

function isIn(piece: VerifiedPiece | undefined, index: number): boolean {
  return piece !== undefined && ((piece.mask >> index) & 1) === 1;
}
