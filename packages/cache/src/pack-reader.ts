import { addChunk, chunkOffset, chunksOf, createChunkSet } from '@quarry/content';
import { chunkDigest, digestEquals, digestOf } from '@quarry/content';
import type { ChunkSet, PackDescriptor, PackId } from '@quarry/content';
import { errorCode } from '@quarry/runtime';
import type { Logger } from '@quarry/runtime';
import { CacheError } from './errors.ts';
import type { HandlePool } from './handle-pool.ts';
import type { PackMarks } from './pack-marks.ts';
import type { KnownPack } from './known-pack.ts';
import { firstAbsent } from './present-chunks.ts';
import { bytesBetween, chunksOfRun, isInSource } from './pack-source.ts';
import type { ChunkRun } from './pack-source.ts';
import { createRawReader } from './raw-reader.ts';
import type { RawReader } from './raw-reader.ts';
import type { SourceFiles } from './source-files.ts';

/**
 * Reads chunks from pack files. The caller is registered as a user of the pack. A read counts only if no chunk of the
 * pack was dropped meanwhile.
 */
export interface PackReader extends RawReader {
  /**
   * Reads consecutive chunks into `into`, which has exactly their plain size.
   * @throws CacheError CACHE_CHUNK_ABSENT
   */
  read(pack: KnownPack, descriptor: PackDescriptor, run: ChunkRun, into: Uint8Array): Promise<void>;
}

export interface PackReaderDeps {
  readonly packs: string;
  readonly files: HandlePool;
  readonly sources: SourceFiles;
  readonly marks: PackMarks;
  readonly logger: Logger;
}

export function createPackReader({ packs, files, sources, marks, logger }: PackReaderDeps): PackReader {
  const raw = createRawReader({ packs, files, sources });
  const drop = async (pack: KnownPack, descriptor: PackDescriptor, chunks: ChunkSet): Promise<void> => {
    await marks.drop(pack, descriptor, chunks).catch(() => {
      // The record is written before these chunks are overwritten.
    });
  };
  /** Drops chunks after the end of a file that is shorter than its record says. */
  const dropCut = async (pack: KnownPack, descriptor: PackDescriptor, endOfFile: number): Promise<void> => {
    if (pack.isRemoved) return;
    const { source } = pack.presence;
    if (
      source &&
      isInSource(
        source,
        descriptor.offsets.findLastIndex((offset) => offset <= endOfFile),
      )
    )
      logger.info('the source file of a pack was deleted or replaced, so the pack is missing', { path: source.path });
    else
      logger.error('a pack file became shorter. The missing chunks were removed from the index', {
        pack: pack.id,
        endOfFile,
      });
    await drop(pack, descriptor, chunksBehind(pack, descriptor, endOfFile));
  };
  /** Drops missing chunks and returns undefined, unless chunks were dropped since `lossCount`. */
  const readOnce = async (
    { pack, descriptor, lossCount }: Reading,
    run: ChunkRun,
    into: Uint8Array,
  ): Promise<Uint8Array | undefined> => {
    const bytesRead = await raw.readRaw(pack, descriptor, run, into);
    if (bytesRead === into.length) return into;
    if (pack.presence.lossCount === lossCount)
      await dropCut(pack, descriptor, chunkOffset(descriptor, run.first) + bytesRead);
    return undefined;
  };

  return {
    ...raw,
    async read(pack, descriptor, run, into) {
      await whilePresent(pack, run, (lossCount) => readOnce({ pack, descriptor, lossCount }, run, into));
    },
  };
}

/** Like `PackReader.read`. Returns the chunks that do not match their digests, or all chunks if one is absent. */
export async function readChecked(
  reader: PackReader,
  pack: KnownPack,
  descriptor: PackDescriptor,
  run: ChunkRun,
  into: Uint8Array,
): Promise<number[]> {
  try {
    await reader.read(pack, descriptor, run, into);
  } catch (error) {
    if (errorCode(error) === 'CACHE_CHUNK_ABSENT') return chunksOfRun(run);
    throw error;
  }
  return findDamaged(descriptor, run, into);
}

/** Returns the chunks of a run whose plain bytes do not match their digests. */
export function findDamaged(descriptor: PackDescriptor, run: ChunkRun, bytes: Uint8Array): number[] {
  const startOf = (chunk: number): number => bytesBetween(descriptor, run.first, chunk);
  const digestAt = (chunk: number): Uint8Array => digestOf(bytes.subarray(startOf(chunk), startOf(chunk + 1)));
  return chunksOfRun(run).filter((chunk) => !digestEquals(digestAt(chunk), chunkDigest(descriptor, chunk)));
}

/** A read, and the number of losses of the pack at its start. */
interface Reading {
  readonly pack: KnownPack;
  readonly descriptor: PackDescriptor;
  readonly lossCount: number;
}

/** Reads again if chunks were dropped meanwhile, because their place may have been a hole during the read. */
async function whilePresent<T>(
  pack: KnownPack,
  run: ChunkRun,
  work: (lossCount: number) => Promise<T | undefined>,
): Promise<T> {
  for (;;) {
    checkPresent(pack, run);
    const { lossCount } = pack.presence;
    const result = await work(lossCount);
    if (result !== undefined && pack.presence.lossCount === lossCount && !pack.isRemoved) return result;
  }
}

function checkPresent(pack: KnownPack, run: ChunkRun): void {
  const absent = pack.isRemoved ? run.first : firstAbsent(pack.presence, run);
  if (absent !== undefined) throw absentError(pack.id, absent);
}

export function absentError(pack: PackId, chunk: number): CacheError {
  return new CacheError('CACHE_CHUNK_ABSENT', `the cache does not have chunk ${chunk} of pack ${pack}. Download it`, {
    details: { pack, chunk },
  });
}

/** Chunks that do not fit into a file of this size. */
function chunksBehind({ presence }: KnownPack, descriptor: PackDescriptor, endOfFile: number): ChunkSet {
  const cut = createChunkSet(descriptor.chunkCount);
  for (const chunk of chunksOf(presence.present))
    if (chunkOffset(descriptor, chunk + 1) > endOfFile) addChunk(cut, chunk);
  return cut;
}
