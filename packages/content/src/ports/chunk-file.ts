import type { Abortable, AbortOptions, FileRange } from '@quarry/runtime';
import type { ChunkSet } from '../chunk-set.ts';
import type { DigestRanges } from '../digest-ranges.ts';
import type { PackId } from '../ids.ts';

/** Consecutive chunks of a pack. */
export interface ChunkRun {
  readonly first: number;
  readonly count: number;
}

/** A run of chunks that is aligned to piece boundaries. */
export type PieceRun = ChunkRun;

/**
 * The open files that hold the chunks of a `PieceRun`, in a form that can be sent to another thread. Chunk indexes are
 * relative to the start of the run.
 */
export interface ChunkFile {
  /** The file descriptor for each chunk. Valid only for chunks flagged in `isWritten` or `WriteTarget.isWanted`. */
  readonly fds: Int32Array;
  /** The byte offset of each chunk in its file. */
  readonly positions: Float64Array;
  /** One flag per chunk, which is 1 if the chunk's data is in the file. */
  readonly isWritten: Uint8Array;
  /**
   * The one of `fds` that belongs to an unfinished image file. QEMU is going to read that file with direct I/O, so
   * transfers should bypass the page cache too.
   */
  readonly uncachedFd?: number | undefined;
}

/**
 * A file to which another thread writes verified chunks. That thread reports progress through shared memory, using
 * `Atomics`:
 * - It sets a chunk's `isWritten` flag after writing the chunk.
 * - It increments `announcements` and notifies the waiters when the cache should mark the written chunks as present.
 */
export interface WriteTarget extends ChunkFile {
  /** One flag per chunk, which is 1 if the thread is allowed to write the chunk. */
  readonly isWanted: Uint8Array;
  /** A single counter. Each change wakes the thread that runs the cache. */
  readonly announcements: Int32Array;
}

/**
 * Chunks of one pack, in files opened read-only. The file descriptors can be passed to another process. They remain
 * valid until this object is disposed, regardless of what the cache does, and the cache never overwrites these ranges
 * with different data.
 */
export interface OpenChunks extends AsyncDisposable {
  /** For each run, the file ranges that hold its data, in order. The data has not been verified. */
  readonly ranges: readonly (readonly FileRange[])[];
  /**
   * Resolves to the chunks that are unreadable or do not match their digests. Skips chunks for which
   * `needsVerification` returns false. Rejects with any error from `digestRanges`.
   */
  findDamaged(digestRanges: DigestRanges, needsVerification?: (chunk: number) => boolean): Promise<readonly number[]>;
  /**
   * Whether the cache still has every chunk that was opened. Data copied from the ranges is valid only if this returns
   * true after the copy has finished.
   */
  isIntact(): boolean;
}

/**
 * Lets another thread read and write the cache's files. A file stays open, and its pack is not removed, until the
 * callback's promise has settled. The signal passed to the callback is aborted when the cache needs to reclaim the
 * file.
 */
export interface ChunkFiles {
  /**
   * Calls `use` with the open files that hold the run's present chunks. Returns false without calling `use` if a file
   * is missing or has changed. Rejects with CACHE_PACK_UNKNOWN if the pack is unknown.
   */
  read(pack: PackId, run: PieceRun, use: (file: ChunkFile, recall: Abortable) => Promise<void>): Promise<boolean>;
  /**
   * Opens the given runs, which can be in any order. Supports the same packs and rejects with the same errors as
   * `PackCache.readChunks`.
   */
  open(pack: PackId, runs: readonly ChunkRun[], options?: AbortOptions): Promise<OpenChunks>;
  /**
   * Calls `write` with a target for the run's chunks that are absent and listed in `chunks`. Does nothing if there are
   * none. Written chunks are marked present each time the writer increments `announcements`, and when `write` settles.
   * A concurrent `writePiece` does not wait for `write` to finish. An error from `write` is reported as CACHE_DISK_FULL
   * or CACHE_IO, depending on its `code`.
   */
  fill(
    pack: PackId,
    wanted: PieceRun & { readonly chunks: ChunkSet },
    write: (target: WriteTarget, recall: Abortable) => Promise<void>,
    options?: AbortOptions,
  ): Promise<void>;
}
