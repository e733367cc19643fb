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
import { createRawReader, isUnreadable } from './raw-reader.ts';
import type { RawReader } from './raw-reader.ts';
import type { SourceFiles } from './source-files.ts';

/**
 * Reads chunks from a pack's files. The caller must have marked the pack as in use (see `PackLifecycle.using`). A read
 * is valid only if none of the pack's chunks were dropped while it ran.
 */
export interface PackReader extends RawReader {
  /**
   * Reads consecutive chunks into `into`, whose length must equal their total uncompressed size.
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
      // Safe to ignore, because the entry is rewritten before these chunks can be overwritten.
    });
  };
  /** Drops the chunks beyond the end of a file that is shorter than the pack entry says. */
  const dropTruncated = async (pack: KnownPack, descriptor: PackDescriptor, endOfFile: number): Promise<void> => {
    if (pack.isRemoved) return;
    const { source } = pack.presence;
    if (
      source &&
      isInSource(
        source,
        descriptor.offsets.findLastIndex((offset) => offset <= endOfFile),
      )
    )
      logger.info('the image file that stored a pack was deleted or replaced, so the pack is no longer cached', {
        path: source.path,
      });
    else
      logger.error('a pack file was truncated; removed the missing chunks from the index', {
        pack: pack.id,
        endOfFile,
      });
    await drop(pack, descriptor, chunksBeyond(pack, descriptor, endOfFile));
  };
  /**
   * Rereads each chunk of a run, and drops those with a bad block. Returns whether there were any. If the whole disk has
   * failed, the index cannot record the loss, so this rejects and the chunks return with the disk.
   */
  const dropUnreadable = async (
    pack: KnownPack,
    descriptor: PackDescriptor,
    run: ChunkRun,
    buffer: Uint8Array,
  ): Promise<boolean> => {
    const unreadable = createChunkSet(descriptor.chunkCount);
    let isFound = false;
    for (const first of chunksOfRun(run))
      await raw.readRaw(pack, descriptor, { first, count: 1 }, buffer).catch((error: unknown) => {
        if (!isUnreadable(error)) throw error;
        addChunk(unreadable, first);
        isFound = true;
      });
    if (isFound) await marks.dropDamaged(pack, descriptor, unreadable);
    return isFound;
  };
  /**
   * Makes one read attempt. After a short read or a bad block, drops the missing chunks and returns undefined. Nothing is dropped if
   * `lossCount` has changed, because a concurrent drop may have caused the short read.
   */
  const readOnce = async (
    { pack, descriptor, lossCount }: Reading,
    run: ChunkRun,
    into: Uint8Array,
  ): Promise<Uint8Array | undefined> => {
    const bytesRead = await raw.readRaw(pack, descriptor, run, into).catch(async (error: unknown) => {
      if (!(await dropUnreadable(pack, descriptor, run, into))) throw error;
      return undefined;
    });
    if (bytesRead === undefined) return undefined;
    if (bytesRead === into.length) return into;
    if (pack.presence.lossCount === lossCount)
      await dropTruncated(pack, descriptor, chunkOffset(descriptor, run.first) + bytesRead);
    return undefined;
  };

  return {
    ...raw,
    async read(pack, descriptor, run, into) {
      await whilePresent(pack, run, (lossCount) => readOnce({ pack, descriptor, lossCount }, run, into));
    },
  };
}

/**
 * Like `PackReader.read`, but also verifies the data. Returns the chunks that do not match their digests, or the entire
 * run if any chunk is absent.
 */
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

/** Returns the chunks of a run whose uncompressed data does not match their digests. */
export function findDamaged(descriptor: PackDescriptor, run: ChunkRun, bytes: Uint8Array): number[] {
  const startOf = (chunk: number): number => bytesBetween(descriptor, run.first, chunk);
  const digestAt = (chunk: number): Uint8Array => digestOf(bytes.subarray(startOf(chunk), startOf(chunk + 1)));
  return chunksOfRun(run).filter((chunk) => !digestEquals(digestAt(chunk), chunkDigest(descriptor, chunk)));
}

/** A read in progress, with the pack's `lossCount` at the time it started. */
interface Reading {
  readonly pack: KnownPack;
  readonly descriptor: PackDescriptor;
  readonly lossCount: number;
}

/** Retries the read if chunks were dropped concurrently, because it may have read a hole instead of their data. */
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
  return new CacheError('CACHE_CHUNK_ABSENT', `chunk ${chunk} of pack ${pack} is not in the cache. Download it`, {
    details: { pack, chunk },
  });
}

/** Returns the present chunks that extend beyond `endOfFile`. */
function chunksBeyond({ presence }: KnownPack, descriptor: PackDescriptor, endOfFile: number): ChunkSet {
  const truncated = createChunkSet(descriptor.chunkCount);
  for (const chunk of chunksOf(presence.present))
    if (chunkOffset(descriptor, chunk + 1) > endOfFile) addChunk(truncated, chunk);
  return truncated;
}
