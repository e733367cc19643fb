import type { DownloadProgress, ImageCatalog, OriginImage, PackDescriptor, PackId, PackCache } from '@quarry/content';
import type { Swarm } from '@quarry/content';
import type { BlockReaderDeps, FileBatch, ImageRange } from '@quarry/image';
import type { Abortable, AbortOptions, Clock, Random } from '@quarry/runtime';
import type { LimitedOrigin } from '../direct/limited-origin.ts';
import type { FoundManifest } from '../resolving/find-image.ts';
import type { OriginScan } from './origin-scan.ts';
import type { FetchByteCounts } from './run-fetch.ts';

/**
 * An image, or its raw image, exposed as a file that is filled on demand. Contract:
 * - `read` either returns data that matches the signed manifest or fails. A verified chunk becomes readable when the
 *   cache announces it: within 20 ms for urgent reads, and within 500 ms otherwise.
 * - Chunks come from other local packs first, then from other hosts, and then from the origin if the file has one.
 * - Calls made in file order read each byte of the origin at most once, in a single request if the origin does not
 *   support ranges.
 * - Calls can run concurrently, even on several files of the same image. They share this host's transfer streams.
 * - The file's packs are not evicted until `close`.
 * - If the image is deleted, chunks that have already arrived remain readable. Only pinned packs receive further
 *   chunks.
 *
 * Ranges must be within the file. Any call can reject with ImageError IMAGE_UNKNOWN_LAYOUT, IMAGE_BAD_MANIFEST,
 * IMAGE_CHUNKS_ABSENT, IMAGE_CHUNK_BAD, IMAGE_NO_SPACE or IMAGE_CACHE_FAILED, with the errors of `Swarm.fetch`, or with
 * the signal's reason. The file remains usable after an error.
 */
export interface ImageFile extends FoundManifest {
  /** Undefined if the file has no origin. */
  readonly originScan?: OriginScan | undefined;
  /**
   * Yields the data of the ranges in the given order, in buffers of at most 1 MiB. If the cache fails, an urgent read
   * yields the rest of a range as a single buffer. The caller must not modify the buffers.
   */
  read(ranges: readonly ImageRange[], options?: ReadOptions): AsyncGenerator<Uint8Array, void, undefined>;
  /**
   * Like `read`, but yields locations in the cache's files instead of data, so it requires a file-backed cache. The
   * file descriptors are valid until the caller requests the next batch. The data is not verified, so the caller must
   * verify its copy. `verifyCached` removes corrupt chunks, which the next call then fetches again.
   */
  readFiles(ranges: readonly ImageRange[], options?: FileReadOptions): AsyncGenerator<FileBatch, void, undefined>;
  /** Resolves once every chunk of the ranges has been in the cache at some point. Default: the entire file. */
  fill(ranges?: readonly ImageRange[], options?: FillOptions): Promise<FetchByteCounts>;
  /**
   * Fills, verifies and syncs the file, and resolves to the path of a new hard link to it, with mode 0644. The caller
   * must rename or remove that path within a minute, and must never write to the file. Requires the `cacheFile` option.
   * The file is read back from the device, except for chunks that arrive in it during this call.
   */
  link(options?: AbortOptions): Promise<string>;
  /**
   * Loads and caches the descriptors of the packs in the ranges (default: all packs). The other methods do this
   * implicitly. With the `cacheFile` option, it always loads all descriptors and also creates the cache file.
   */
  describe(ranges?: readonly ImageRange[], options?: AbortOptions): Promise<(pack: PackId) => PackDescriptor>;
  /**
   * Whether the range is fully cached. Can be a false negative for part of a pack whose descriptor is not loaded yet.
   */
  has(range: ImageRange): boolean;
  /**
   * Returns the bytes received for this file, and the bytes still missing from its fills and non-urgent reads. See
   * `Downloads`.
   */
  progress(): DownloadProgress;
  /** Returns a buffer from `read`, or a slice of one, for reuse. Ignores foreign and already recycled buffers. */
  recycle(bytes: Uint8Array): void;
  /** Aborts all pending calls, and resolves once they no longer use the cache. Never rejects. */
  close(): Promise<void>;
  [Symbol.asyncDispose](): Promise<void>;
}

export interface ImageFileDeps extends BlockReaderDeps {
  readonly cache: PackCache;
  readonly catalog: Pick<ImageCatalog, 'findRecords' | 'putManifest' | 'putRecord'>;
  readonly swarm: Pick<Swarm, 'fetch' | 'findDescriptor' | 'reportNoSource'>;
  /**
   * Maximum number of descriptors that one file holds in memory. Exceeding it throws IMAGE_TOO_LARGE. Default: no
   * limit.
   */
  readonly maxDescriptors?: number | undefined;
  /** Returns a signal that is aborted while the cache is not open or its disk is unresponsive. */
  readonly cacheLoss?: (() => AbortSignal) | undefined;
  /** Makes space in the cache before a fetch. Default: the cache has no size limit. */
  readonly reserveCache?: ReserveCache | undefined;
  readonly clock: Clock;
  readonly random: Random;
}

/**
 * Opens an empty reservation. Reservations for the same `content` share their space. With `sparesPins`, the reservation
 * does not displace replicas or prefetched images.
 */
export type ReserveCache = (content: string, options: Abortable & { readonly sparesPins: boolean }) => CacheReservation;

/** Space for data that the cache does not count yet. Sizes are totals. */
export interface CacheReservation extends Disposable {
  /** Evicts other images if necessary. Resolves to false, without evicting any, if that would not free enough. */
  grow(bytes: number): Promise<boolean>;
  shrink(bytes: number): void;
}

interface FileOrigin {
  readonly reader: LimitedOrigin;
  /** The origin's metadata for the image. */
  readonly image: OriginImage;
}

export interface ImageFileOptions {
  /** The fallback source for chunks that no host has. */
  readonly origin?: FileOrigin | undefined;
  /**
   * Writes incoming chunks into a single image file, as required by `link`. `directory` is an absolute path on any file
   * system, and defaults to a directory inside the cache. The cache owns the `*.image` and `*.taken` files in it. A
   * file in an external directory replaces one that the directory's owner would otherwise write, so it is allowed to
   * use the disk space that the cache reserves for other programs.
   */
  readonly cacheFile?: { readonly directory: string | undefined } | undefined;
  /** Whether to add the image record and the manifest to this host's catalog. Default: true. */
  readonly isListed?: boolean | undefined;
  /** How long to query peers for a pack descriptor, in milliseconds. */
  readonly searchMs?: number | undefined;
}

type SwarmListener = Pick<NonNullable<Parameters<Swarm['fetch']>[1]>, 'onSpread' | 'onQueued'>;

/** Progress callbacks of a fetch, which must not throw. The inherited callbacks are documented at `Swarm.fetch`. */
export interface FetchListener extends SwarmListener {
  /**
   * Reports each increment of bytes received. For the origin, this includes unneeded bytes that are read and discarded.
   */
  readonly onBytes?: ((bytes: number, isOrigin?: boolean) => void) | undefined;
  /** Called when the fetch starts and whenever chunks have been cached. */
  readonly onCounts?: ((counts: Readonly<FetchByteCounts>) => void) | undefined;
}

export interface FillOptions extends AbortOptions, FetchListener {
  /** Indicates that no reader is waiting for the chunks, so all other fetches on this host take priority. */
  readonly isBackground?: boolean | undefined;
  /**
   * Indicates that the caller can do without the cache. If the chunks do not fit beside the pinned images, the fill
   * rejects with IMAGE_NO_SPACE before it fetches any.
   */
  readonly isOptional?: boolean | undefined;
}

export type FileReadOptions = Omit<ReadOptions, 'isUrgent'>;

export interface ReadOptions extends AbortOptions, FetchListener {
  /**
   * Indicates short ranges that a guest or client is blocked on. Their chunks have the highest priority and are
   * delivered even if the cache is failing. Sequential urgent reads trigger readahead.
   */
  readonly isUrgent?: boolean | undefined;
  /**
   * Indicates that the caller runs `fill` for these ranges, so the read itself fetches only chunks that turn out to be
   * corrupt.
   */
  readonly isFilled?: boolean | undefined;
}
