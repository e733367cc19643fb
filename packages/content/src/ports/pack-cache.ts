import type { AbortOptions } from '@quarry/runtime';
import type { ChunkSet } from '../chunk-set.ts';
import type { DigestRanges } from '../digest-ranges.ts';
import type { DedupScope, PackId } from '../ids.ts';
import type { PackAccess, PackDescriptor } from '../pack-descriptor.ts';
import type { VerifiedPiece } from '../verified-piece.ts';
import type { ChunkFiles } from './chunk-file.ts';

/** Locates a chunk by its pack and its index within that pack. */
export interface ChunkLocation {
  readonly pack: PackId;
  readonly chunk: number;
}

/**
 * Stores packs on this host. Every implementation must meet this contract:
 * - `addPack` is idempotent and stores no chunk data. Afterward, `findChunks` can look up the pack's digests.
 * - A chunk is present only if its data was verified (`VerifiedPiece`). After a crash, a chunk is present only if its
 *   data was durable before it was marked present, so anything written since the last `sync` may be absent.
 * - `writePiece` skips chunks that are already present. The cache copies or writes the data before the call resolves,
 *   so the caller can then reuse the buffer.
 * - Reads reject with CACHE_CHUNK_ABSENT if a chunk is absent, and with CACHE_PACK_UNKNOWN if the pack was never added.
 *   They do not verify digests, which is left to the code that sends or writes the data.
 * - A pack with an open reference or a pin is never evicted, unless all of its pins are weak.
 * - After `close`, every call rejects with CACHE_CLOSED. A full disk causes CACHE_DISK_FULL, and chunks that were
 *   already present remain present.
 */
export interface PackCache {
  addPack(descriptor: PackDescriptor, abortOptions?: AbortOptions): Promise<void>;
  findPack(pack: PackId, abortOptions?: AbortOptions): Promise<PackDescriptor | undefined>;
  /**
   * Lists the known packs and their present chunks in no particular order, without disk I/O. On a seeder, most packs
   * are empty.
   */
  inventory(options?: { readonly skipsEmpty?: boolean }): Iterable<PackInventory>;
  /** Returns a copy of the set of present chunks, or undefined if the pack is unknown. Does no disk I/O. */
  present(pack: PackId): ChunkSet | undefined;
  /** Like `present`, but also works for a discarded pack that is still referenced. The caller must hold a reference. */
  readable(pack: PackId): ChunkSet | undefined;
  /** Returns which nodes can read the pack from this host, or undefined if the pack is unknown. Does no disk I/O. */
  access(pack: PackId): PackAccess | undefined;
  /**
   * Looks up concatenated 32-byte digests. For each one, returns the location of a present chunk in one of `scopes`. If
   * there is none, the result is undefined, or with `allowAbsent`, the location of a known but absent chunk. `where`
   * filters the candidate packs.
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
   * Adds an image's packs and creates its image file. From then on, the image's absent chunks are written at their
   * offsets in that file, unless their pack already has chunks in another image file. Chunks that are already present
   * are not moved. Chunks in the file do not count toward the cache's size limit while their pack is referenced or
   * pinned. Idempotent, and implemented only by file-backed caches.
   */
  beginImage?(image: CachedImage, abortOptions?: AbortOptions): Promise<void>;
  /**
   * Completes an image file by copying in the chunks stored elsewhere, and syncs it. Returns the path of a new hard
   * link to the file, ending in `.taken`, which the caller must rename or remove within a minute. The caller may change
   * the file's owner and timestamps, but not its content, and the cache never writes to the file again. As long as the
   * file has another link, its chunks do not count toward the cache's size limit and are not evicted.
   *
   * Rejects with CACHE_CHUNK_ABSENT if a chunk is absent or corrupt, and marks a corrupt chunk as absent. Implemented
   * only by file-backed caches.
   */
  linkImage?(image: CachedImage, abortOptions?: AbortOptions): Promise<string>;
  /**
   * Starts writing a pack whose descriptor is not known yet (see `PackStage`). Several stages can be open concurrently.
   */
  stagePack(abortOptions?: AbortOptions): Promise<PackStage>;
  /**
   * Reads `count` consecutive chunks into a new buffer, or into `into`, which must match their uncompressed size
   * exactly.
   */
  readChunks(
    pack: PackId,
    firstChunk: number,
    count: number,
    options?: AbortOptions & { readonly into?: Uint8Array },
  ): Promise<Uint8Array>;
  /** Direct file access for the thread that sends and receives segments. Provided only by file-backed caches. */
  readonly chunkFiles?: ChunkFiles;
  /** Makes all earlier writes durable. The cache also syncs periodically on its own. */
  sync(): Promise<void>;
  /**
   * Marks the packs as recently used and protects them from eviction until the reference is released, even if they are
   * added later. References do not survive a process restart.
   * - `keepsOnlyDescriptors`: protects only the descriptors, so an on-disk cache can still evict the chunks. Has no
   *   effect on packs that have a weak pin or have chunks in an image file.
   * - `mayUseReserve`: chunks of these packs can use the disk space that the cache normally leaves free for other
   *   programs.
   */
  reference(
    packs: Iterable<PackId>,
    options?: { readonly keepsOnlyDescriptors?: boolean; readonly mayUseReserve?: boolean },
  ): PackReference;
  /**
   * Protects packs from eviction, even across restarts. A pack pinned for several reasons stays pinned until all of
   * those reasons are removed. A weak pin (`isWeak`) only makes `evict` remove the pack last and skip it when it is
   * listed in `only`. `discard` ignores weak pins.
   */
  pin(packs: Iterable<PackId>, reason: string, options?: { readonly isWeak: boolean }): Promise<void>;
  unpin(reason: string): Promise<void>;
  pins(): Promise<ReadonlyMap<string, readonly PackId[]>>;
  /** Evicts the least recently used packs until at most `maxBytes` are cached. */
  evict(maxBytes: number, options?: AbortOptions & EvictionOptions): Promise<EvictionReport>;
  /** Returns the packs that `evict` would remove right now. */
  evictable(maxBytes: number): readonly PackId[];
  /** Verifies every present chunk against its digest, and marks corrupt chunks as absent. */
  verify(options?: AbortOptions & { readonly onProgress?: (progress: VerifyProgress) => void }): Promise<VerifyReport>;
  usage(): CacheUsage;
  /**
   * Removes the packs of deleted images, ignoring unknown and pinned packs. The change is durable when the call
   * resolves.
   *
   * A pack that is referenced, or is being read or written, becomes unknown immediately, but its data is removed only
   * when the last reference is released. Until then, `findPack`, `readable` and `readChunks` keep working for the
   * reference holders. The data of all other packs is removed before the call resolves. `addPack` restores a discarded
   * pack with whatever chunks it still has.
   *
   * The cache also releases the image files that contain these packs, and those of the images listed in `images`. Any
   * other pack in such a file is kept if it is protected or weakly pinned, or if `isUsed` returns true for it.
   */
  discard(
    packs: Iterable<PackId>,
    options?: AbortOptions & { readonly images?: Iterable<string>; readonly isUsed?: (pack: PackId) => boolean },
  ): Promise<DiscardReport>;
  /**
   * Marks chunks that a reader found to be corrupt as absent, so that they can be fetched again. Chunks that are
   * already absent are ignored. The change is durable when the call resolves.
   */
  dropChunks(pack: PackId, chunks: ChunkSet, abortOptions?: AbortOptions): Promise<void>;
  /**
   * Marks chunks as absent and removes their data from the disk, even if the pack is referenced. Leaves a pack alone if
   * it is pinned or part of a Nova base file. Resolves to the number of bytes erased.
   */
  eraseChunks(pack: PackId, chunks: ChunkSet, abortOptions?: AbortOptions): Promise<number>;
  /**
   * Calls the listener after chunks become present, once per written piece. The listener must not throw. Returns a
   * function that removes the listener.
   */
  onPresent(listener: (pack: PackId, piece: number, mask: number) => void): () => void;
  /**
   * Calls the listener after a pack is evicted or discarded, or some of its chunks are dropped. Returns a function that
   * removes the listener.
   */
  onAbsent(listener: (pack: PackId) => void): () => void;
  close(): Promise<void>;
}

/**
 * A staging area for a pack whose ID is not known yet, because the ID depends on all of the chunks and they are too
 * large to buffer in memory. Intended only for ingest, which computes the digests of the data it appends. Every
 * implementation must meet this contract:
 * - `append` adds data after all earlier data. Calls can overlap, and the data is stored in call order. The caller must
 *   not modify the buffers until the call resolves. Once a call has failed, all later calls and `finish` reject.
 * - `appendBy` lets the caller write the data to the file itself, at a given position and length, for example on
 *   another thread. `write` is called once, and the file stays open until its promise has settled. Implemented only by
 *   file-backed caches.
 * - `finish` waits for all appends, adds the pack and marks all of its chunks as present, like `writePiece`. This also
 *   works if the pack is already known. If the descriptor's size does not match the staged data, it discards the stage
 *   and rejects with CACHE_STAGE_MISMATCH.
 * - `discard` frees the stage's disk space. It is idempotent, does nothing after `finish`, and never rejects. Stages
 *   left behind by a killed process are removed at the next startup.
 * - Staged data is not readable and does not appear in `inventory` or `usage`. After CACHE_DISK_FULL, the stage can
 *   only be discarded.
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

/** An image that the cache assembles into a file. */
export interface CachedImage {
  /** Used as part of a file name. Images with the same name have identical content. */
  readonly name: string;
  readonly imageBytes: number;
  /** The image's data, in image order. All other bytes are zeros. */
  readonly runs: readonly ImageRun[];
  /** An absolute path, which can be on any file system. Default: a directory inside the cache. */
  readonly directory?: string | undefined;
  /** Verifies the image's chunks. By default they are read and hashed on the calling thread. */
  readonly digestRanges?: DigestRanges | undefined;
  /**
   * Selects the chunks that were cached before the caller's operation began. The others were verified when they
   * arrived, and are not read again if they arrived in the image file. Default: all chunks.
   */
  readonly isOld?: ((pack: PackId, chunk: number) => boolean) | undefined;
}

/** Consecutive chunks of a pack, located at byte `offset` of an image. */
export interface ImageRun {
  readonly descriptor: PackDescriptor;
  readonly first: number;
  readonly count: number;
  readonly offset: number;
}

/** Sentinel position for a chunk that is not in the file. */
export const NOWHERE = -1;

export interface PackInventory extends Pick<CacheUsage, 'presentBytes' | 'cachedBytes'> {
  readonly pack: PackId;
  readonly dedupScope: DedupScope;
  readonly present: ChunkSet;
}

export interface PackReference {
  release(): void;
}

export interface EvictionOptions {
  /** Treats weakly pinned packs as protected, also in the report. */
  readonly sparesWeakPins?: boolean | undefined;
  /** Evicts exactly these packs, regardless of `maxBytes`. */
  readonly only?: ReadonlySet<PackId> | undefined;
  /** With `only`: in a seeder's on-disk cache, evicts the chunks of public packs but keeps their descriptors. */
  readonly keepsPublicDescriptors?: boolean | undefined;
  /** With `only`: also evicts packs stored in an image file that has another hard link. */
  readonly includesLinked?: boolean | undefined;
}

export interface EvictionReport {
  readonly evictedPacks: number;
  readonly evictedBytes: number;
  /**
   * Bytes still cached after the eviction. `protectedBytes` is the portion that is pinned or referenced, and so cannot
   * be evicted.
   */
  readonly keptBytes: number;
  readonly protectedBytes: number;
}

export interface DiscardReport {
  readonly removedPacks: readonly PackId[];
  /** Packs that are still in use. They are now unknown, and are removed when their last reference is released. */
  readonly referencedPacks: readonly PackId[];
  readonly pinnedPacks: readonly PackId[];
  /** Disk space used by the discarded packs, excluding pinned ones. */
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
  /** Total size of the present chunks. */
  readonly presentBytes: number;
  /** The portion of `presentBytes` that `evict` counts, which excludes hard-linked image files. */
  readonly cachedBytes: number;
  readonly pinnedPacks: number;
}
