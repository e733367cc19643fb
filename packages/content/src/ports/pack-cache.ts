import type { AbortOptions } from '@quarry/runtime';
import type { ChunkSet } from '../chunk-set.ts';
import type { DigestRanges } from '../digest-ranges.ts';
import type { DedupScope, PackId } from '../ids.ts';
import type { PackAccess, PackDescriptor } from '../pack-descriptor.ts';
import type { VerifiedPiece } from '../verified-piece.ts';
import type { ChunkFiles } from './chunk-file.ts';

/** The place of a chunk: its pack and its number within the pack. */
export interface ChunkLocation {
  readonly pack: PackId;
  readonly chunk: number;
}

/**
 * The packs on this host. Rules for every implementation:
 * - `addPack` is idempotent and caches no chunk. Afterwards `findChunks` finds the pack's digests.
 * - A chunk is present only if its bytes were verified (VerifiedPiece). After a crash it is present only if its data
 *   was durable before the chunk was marked. Anything written since the last `sync` may be absent then.
 * - `writePiece` does nothing for chunks that are present. The cache copies or writes the bytes before the call
 *   resolves, so the caller can use the buffer again.
 * - Reads reject with CACHE_CHUNK_ABSENT if a chunk is absent, and with CACHE_PACK_UNKNOWN if the pack was never added.
 *   They do not check digests: the code that sends or writes the bytes does.
 * - A pack with an open reference or a pin is never evicted, unless all its pins are weak.
 * - After `close` every call rejects with CACHE_CLOSED. A full disk causes CACHE_DISK_FULL. Chunks that were present
 *   remain present.
 */
export interface PackCache {
  addPack(descriptor: PackDescriptor, abortOptions?: AbortOptions): Promise<void>;
  findPack(pack: PackId, abortOptions?: AbortOptions): Promise<PackDescriptor | undefined>;
  /** Known packs and their present chunks, from memory, in no particular order. Most packs of a seeder are empty. */
  inventory(options?: { readonly skipsEmpty?: boolean }): Iterable<PackInventory>;
  /** A copy of the set of present chunks; undefined for an unknown pack. From memory. */
  present(pack: PackId): ChunkSet | undefined;
  /** Like `present`, but also for a discarded pack that is still referenced. Only for the holder of a reference. */
  readable(pack: PackId): ChunkSet | undefined;
  /** Which nodes may read a known pack from this host; undefined for an unknown pack. From memory. */
  access(pack: PackId): PackAccess | undefined;
  /**
   * Returns for each digest (32 bytes each, concatenated) a present chunk in one of `domains`. If there is none and
   * `allowAbsent` is set, returns a known absent chunk. Otherwise returns undefined. `where` is called for each pack
   * that has a chunk, until it accepts one.
   */
  findChunks(
    digests: Uint8Array,
    options: {
      readonly scopes: readonly DedupScope[];
      readonly allowAbsent?: boolean;
      readonly where?: ((pack: PackId) => boolean) | undefined;
      readonly signal?: AbortSignal | undefined;
    },
  ): Promise<readonly (ChunkLocation | undefined)[]>;
  writePiece(piece: VerifiedPiece, abortOptions?: AbortOptions): Promise<void>;
  /**
   * Adds the packs of an image, and begins its file. From now on, absent chunks of the image are written at their places
   * in it, unless their pack already has chunks in another image file. Present chunks stay where they are. Idempotent.
   * These chunks count for no budget while their pack is referenced or pinned. Missing in caches without files.
   */
  beginImage?(image: CachedImage, abortOptions?: AbortOptions): Promise<void>;
  /**
   * Copies the chunks that lie elsewhere into the file of an image, syncs it, and returns a new name of it, which ends
   * with `.taken`. The caller renames or removes that name within a minute. It may change the owner and the times of the
   * file, but not its bytes. The cache never writes to the file again. While the file has another name, its chunks
   * count for no budget, and are not evicted.
   * Rejects with CACHE_CHUNK_ABSENT if a chunk is absent or damaged; that chunk is absent afterwards.
   * Missing in caches without files.
   */
  linkImage?(image: CachedImage, abortOptions?: AbortOptions): Promise<string>;
  /** Begins a pack whose descriptor is not known yet; see PackStage. Several stages may be open at the same time. */
  stagePack(abortOptions?: AbortOptions): Promise<PackStage>;
  /** Reads `count` consecutive chunks into `into`, which must have exactly their plain size, or into a new buffer. */
  readChunks(
    pack: PackId,
    firstChunk: number,
    count: number,
    options?: AbortOptions & { readonly into?: Uint8Array },
  ): Promise<Uint8Array>;
  /** For the thread that sends and receives segments. Missing in caches without files. */
  readonly chunkFiles?: ChunkFiles;
  /** Makes all earlier writes durable. The cache also does this regularly. */
  sync(): Promise<void>;
  /**
   * Prevents eviction of packs until the reference is released, including packs that are added later. References end
   * with the process. Marks the packs as used.
   * `keepsOnlyDescriptors`: a cache on a disk still evicts the chunks, but the packs stay known. That does not hold
   * for a pack with a weak pin, or with chunks in an image file. Such a reference has no other effect.
   * `mayUseReserve`: chunks of these packs may take the disk space that the cache leaves to other programs.
   */
  reference(
    packs: Iterable<PackId>,
    options?: { readonly keepsOnlyDescriptors?: boolean; readonly mayUseReserve?: boolean },
  ): PackReference;
  /**
   * Prevents eviction of packs, also after a restart. A pack with several reasons remains pinned until all reasons are
   * removed. `isWeak`: `evict` removes the packs after all others, but not with `only`, and `discard` removes them.
   */
  pin(packs: Iterable<PackId>, reason: string, options?: { readonly isWeak: boolean }): Promise<void>;
  unpin(reason: string): Promise<void>;
  pins(): Promise<ReadonlyMap<string, readonly PackId[]>>;
  /** Evicts the least recently used packs until at most `maxBytes` are cached. */
  evict(maxBytes: number, options?: AbortOptions & EvictionOptions): Promise<EvictionReport>;
  /** The packs that `evict` would remove now. */
  evictable(maxBytes: number): readonly PackId[];
  /** Checks the digest of every present chunk, and marks bad chunks as absent. */
  verify(options?: AbortOptions & { readonly onProgress?: (progress: VerifyProgress) => void }): Promise<VerifyReport>;
  usage(): CacheUsage;
  /**
   * Removes packs of deleted images. Unknown and pinned packs are ignored.
   * A pack that is referenced, or being read or written, becomes unknown immediately. Its bytes are removed when the
   * last reference is released. Until then `findPack`, `readable` and `readChunks` still work for its holders.
   * The bytes of all other packs are removed before the call resolves.
   * Durable when resolved. `addPack` makes a pack known again, with the chunks that it still has.
   * The cache also gives up the image files with these packs, and those of the images with the names `images`. It
   * keeps another pack of such a file if that is protected or weakly pinned, or if `isUsed` returns true.
   */
  discard(
    packs: Iterable<PackId>,
    options?: AbortOptions & { readonly images?: Iterable<string>; readonly isUsed?: (pack: PackId) => boolean },
  ): Promise<DiscardReport>;
  /**
   * Marks chunks as absent that a reader found to be bad, so that they can be fetched again. Durable when resolved.
   * Ignores chunks that are absent already.
   */
  dropChunks(pack: PackId, chunks: ChunkSet, abortOptions?: AbortOptions): Promise<void>;
  /**
   * Called after chunks became present, once per written piece. The listener must not throw. Returns a function that
   * removes the listener.
   */
  onPresent(listener: (pack: PackId, piece: number, mask: number) => void): () => void;
  /**
   * Called after a pack was evicted or discarded, or some of its chunks were dropped. Returns a function that removes
   * the listener.
   */
  onAbsent(listener: (pack: PackId) => void): () => void;
  close(): Promise<void>;
}

/**
 * A pack whose id is not known yet, because it depends on all chunks, and they are too large to keep in memory. Only
 * for the ingest, which computes the digests of the bytes that it appends. Rules for every implementation:
 * - `append` adds the bytes after all earlier ones. Calls may overlap: their order determines the order of the bytes.
 *   The caller must not change the buffers before the call resolves. After one call has failed, all later ones and
 *   `finish` reject.
 * - `appendBy` lets the caller write the bytes into the file, at a given position and length, for example on another
 *   thread. `write` is called once. The file remains open until the result of `write` has settled. Missing in caches
 *   without files.
 * - `finish` waits for all appends, adds the pack and marks all its chunks as present, like `writePiece`. This also
 *   works if the pack is already known. Rejects with CACHE_STAGE_MISMATCH and discards the stage if the descriptor
 *   has another size.
 * - `discard` frees the disk space of the stage. It is idempotent, does nothing after `finish`, and never rejects. The
 *   stages of a killed process are removed at the next start.
 * - Staged bytes are not readable, and are not in `inventory` or `usage`. After CACHE_DISK_FULL the stage can only be
 *   discarded.
 */
export interface PackStage {
  append(buffers: readonly Uint8Array[], abortOptions?: AbortOptions): Promise<void>;
  appendBy?(bytes: number, write: (target: StageTarget) => Promise<void>, abortOptions?: AbortOptions): Promise<void>;
  finish(descriptor: PackDescriptor, abortOptions?: AbortOptions): Promise<void>;
  discard(): Promise<void>;
}

export type ReadChunks = PackCache['readChunks'];

export interface StageTarget {
  readonly fd: number;
  readonly position: number;
}

/** An image whose file the cache makes. */
export interface CachedImage {
  /** Part of a file name. Images with the same name have the same bytes. */
  readonly name: string;
  readonly imageBytes: number;
  /** In the order of the image. All other bytes are zeros. */
  readonly runs: readonly ImageRun[];
  /** An absolute path on any file system. Default: a directory of the cache. */
  readonly directory?: string | undefined;
  /** Checks the chunks that are copied into the file. Default: on the calling thread. */
  readonly digestRanges?: DigestRanges | undefined;
}

/** Consecutive chunks of a pack, which begin at the byte `offset` of an image. */
export interface ImageRun {
  readonly descriptor: PackDescriptor;
  readonly first: number;
  readonly count: number;
  readonly offset: number;
}

/** The position of a chunk that the file does not contain. */
export const NOWHERE = -1;

export interface PackInventory {
  readonly pack: PackId;
  readonly present: ChunkSet;
}

export interface PackReference {
  release(): void;
}

export interface EvictionOptions {
  /** Evicts exactly these packs, regardless of `maxBytes`. */
  readonly only?: ReadonlySet<PackId> | undefined;
  /** With `only`: on a seeder's disk, public packs lose their chunks but stay known. */
  readonly keepsPublicDescriptors?: boolean | undefined;
  /** With `only`: also evicts the packs in an image file that has another name. */
  readonly includesLinked?: boolean | undefined;
}

export interface EvictionReport {
  readonly evictedPacks: number;
  readonly evictedBytes: number;
  /** Cached bytes after the eviction, and how many of them cannot be evicted because they are pinned or referenced. */
  readonly keptBytes: number;
  readonly protectedBytes: number;
}

export interface DiscardReport {
  readonly removedPacks: readonly PackId[];
  /** Packs in use. They are unknown from now on, and removed with the last reference. */
  readonly referencedPacks: readonly PackId[];
  readonly pinnedPacks: readonly PackId[];
  /** Disk space of the packs that are not pinned. */
  readonly bytes: number;
}

export interface VerifyProgress {
  readonly checkedBytes: number;
  readonly totalBytes: number;
}

export interface VerifyReport {
  readonly packs: number;
  readonly checkedChunks: number;
  readonly checkedBytes: number;
  readonly badChunks: readonly ChunkLocation[];
  /** Files in the cache's directory that belong to no known pack. */
  readonly strayFiles: readonly string[];
}

export interface CacheUsage {
  readonly packs: number;
  /** Size of the present chunks. */
  readonly presentBytes: number;
  /** The part of `presentBytes` that `evict` counts: without linked image files. */
  readonly cachedBytes: number;
  readonly pinnedPacks: number;
}
