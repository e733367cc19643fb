import type { Abortable, AbortOptions, FileRange } from '@quarry/runtime';
import type { ChunkSet } from '../chunk-set.ts';
import type { DigestRanges } from '../digest-ranges.ts';
import type { PackId } from '../ids.ts';

/** Consecutive chunks of a pack. */
export interface ChunkRun {
  readonly first: number;
  readonly count: number;
}

/** A run of whole pieces. */
export type PieceRun = ChunkRun;

/**
 * The open files with the chunks of a `PieceRun`. They can be sent to another thread. Chunks are counted from the
 * start of the run.
 */
export interface ChunkFile {
  /** The descriptor of each chunk's file. It is valid only for chunks that are written or wanted. */
  readonly fds: Int32Array;
  /** The place of each chunk in its file. */
  readonly positions: Float64Array;
  /** For each chunk: 1 if its bytes are in the file. */
  readonly isWritten: Uint8Array;
}

/**
 * A file into which another thread writes verified chunks. It reports them in shared memory, with `Atomics`.
 * - After it has written a chunk, it sets `isWritten`.
 * - It increases `announcements` and notifies its waiters when the written chunks should become present.
 */
export interface WriteTarget extends ChunkFile {
  /** For each chunk: 1 if it may be written. */
  readonly isWanted: Uint8Array;
  /** One counter. Each change wakes the thread in which the cache runs. */
  readonly announcements: Int32Array;
}

/**
 * Chunks of one pack, in files that are open only for reading. The descriptors can be sent to another process. They
 * stay valid until the disposal, whatever the cache does, and the cache never writes other bytes to these ranges.
 */
export interface OpenChunks extends AsyncDisposable {
  /** For each run, the ranges that have its bytes, in order. They were not checked. */
  readonly ranges: readonly (readonly FileRange[])[];
  /**
   * Resolves to the chunks that differ from their digests. It does not read chunks whose comparison is still valid, nor
   * those that fail `isInDoubt`. Rejects with the errors of `digestRanges`.
   */
  findDamaged(digestRanges: DigestRanges, isInDoubt?: (chunk: number) => boolean): Promise<readonly number[]>;
  /**
   * Whether the cache has lost none of the chunks since they were opened. A copy counts only if this holds after it.
   */
  isIntact(): boolean;
}

/**
 * Lets another thread read and write the files of a cache. A file remains open, and its pack is not removed, until the
 * result of the callback has settled. The signal of the callback aborts when the cache needs the file back.
 */
export interface ChunkFiles {
  /**
   * Calls `use` with the open files of the present chunks of a run. Returns false without calling it if their file is
   * missing or has changed. Rejects with CACHE_PACK_UNKNOWN.
   */
  read(pack: PackId, run: PieceRun, use: (file: ChunkFile, recall: Abortable) => Promise<void>): Promise<boolean>;
  /** Opens runs in any order. Rejects as `PackCache.readChunks`, and works for the same packs. */
  open(pack: PackId, runs: readonly ChunkRun[], options?: AbortOptions): Promise<OpenChunks>;
  /**
   * Calls `write` with a target for the absent chunks of a run that are in `chunks`, unless there are none.
   * The written chunks become present as by `writePiece`: at each announcement, and when `write` settles or rejects.
   * `writePiece` does not wait for the end of `write`.
   * An error of `write` becomes CACHE_DISK_FULL or CACHE_IO, depending on its `code`.
   */
  fill(
    pack: PackId,
    wanted: PieceRun & { readonly chunks: ChunkSet },
    write: (target: WriteTarget, recall: Abortable) => Promise<void>,
    options?: AbortOptions,
  ): Promise<void>;
}
