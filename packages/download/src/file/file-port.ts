import type { DownloadProgress, ImageCatalog, OriginImage, PackDescriptor, PackId, PackCache } from '@quarry/content';
import type { Swarm } from '@quarry/content';
import type { BlockReaderDeps, FileBatch, ImageRange } from '@quarry/image';
import type { AbortOptions, Clock, Random } from '@quarry/runtime';
import type { LimitedOrigin } from '../direct/limited-origin.ts';
import type { DownloadTuning } from '../options.ts';
import type { FoundManifest } from '../resolving/find-image.ts';
import type { OriginPass } from './origin-pass.ts';
import type { ChunkCounts } from './run-fetch.ts';

/**
 * An image, or its raw image, as a file that is filled on demand. Laws:
 * - A read returns bytes of the signed manifest, or fails. It gets a verified chunk when the cache announces it: within
 *   20 ms if the read is urgent, and otherwise within 500 ms.
 * - Chunks come from other packs of this host, then from other hosts, then from the origin if the file has one.
 * - Calls in the order of the file read each byte of the origin at most once. Without ranges that is one request.
 * - Calls may overlap, also on several files of one image. They share the streams of this host.
 * - No pack of the file is evicted before `close`.
 * - If the image is deleted, the chunks that have arrived stay readable. Only pinned packs get further chunks.
 *
 * Ranges must lie inside the file. Each call can reject with ImageError IMAGE_UNKNOWN_LAYOUT, IMAGE_BAD_MANIFEST,
 * IMAGE_CHUNKS_ABSENT, IMAGE_CHUNK_BAD, IMAGE_NO_SPACE or IMAGE_CACHE_FAILED, with the errors of `Swarm.fetch`, and
 * with the signal's reason. The file can be used after an error.
 */
export interface ImageFile extends FoundManifest {
  /** Undefined if the file has no origin. */
  readonly originPass?: OriginPass | undefined;
  /**
   * Yields the ranges in their order, in buffers of at most 1 MiB. If the cache fails, an urgent read yields the rest
   * of a range in one buffer. The caller must not change the buffers.
   */
  read(ranges: readonly ImageRange[], options?: ReadOptions): AsyncGenerator<Uint8Array, void, undefined>;
  /**
   * Like `read`, but the bytes stay in the files of the cache, which must have files. The descriptors are valid until
   * the caller requests the next batch. A copy of a batch counts only if that request succeeds.
   */
  readFiles(ranges: readonly ImageRange[], options?: FileReadOptions): AsyncGenerator<FileBatch, void, undefined>;
  /** Resolves when each chunk of the ranges was in the cache once. Default: the whole file. */
  fill(ranges?: readonly ImageRange[], options?: FillOptions): Promise<ChunkCounts>;
  /**
   * Fills and syncs the file, and resolves to a new name of it, with mode 0644. The caller renames or removes that name
   * within a minute, and never writes to the file. Needs the option `cacheFile`.
   */
  link(options?: AbortOptions): Promise<string>;
  /**
   * Gets and caches the descriptors of the packs in the ranges. The other calls do that too. Default: all packs. With
   * the option `cacheFile` it always gets all of them, and begins the cache's file.
   */
  describe(ranges?: readonly ImageRange[], options?: AbortOptions): Promise<(pack: PackId) => PackDescriptor>;
  /** Whether the cache has the range. May be false for a part of a pack that was not described yet. */
  has(range: ImageRange): boolean;
  /** The bytes that this file has received, and those that its fill or long read still lacks. See `Downloads`. */
  progress(): DownloadProgress;
  /** Reuses a buffer from `read`, or a part of one. Ignores other buffers, and those that were recycled before. */
  recycle(bytes: Uint8Array): void;
  /** Ends all calls, and resolves when they no longer use the cache. Never rejects. */
  close(): Promise<void>;
  [Symbol.asyncDispose](): Promise<void>;
}

export interface ImageFileDeps extends BlockReaderDeps {
  readonly cache: PackCache;
  readonly catalog: Pick<ImageCatalog, 'findRecords' | 'putManifest' | 'putRecord'>;
  readonly swarm: Pick<Swarm, 'fetch' | 'findDescriptor' | 'reportNoSource'>;
  /** Maximum number of descriptors that one file keeps in memory. More are IMAGE_TOO_LARGE. Default: no limit. */
  readonly maxDescriptors?: number | undefined;
  /** The result is aborted while the cache is not open, or its disk hangs. */
  readonly cacheLoss?: (() => AbortSignal) | undefined;
  readonly clock: Clock;
  readonly random: Random;
}

interface FileOrigin {
  readonly reader: LimitedOrigin;
  /** The origin's description of the file. */
  readonly image: OriginImage;
  /** Default: `downloadDefaults`. */
  readonly tuning?: Pick<DownloadTuning, 'originStallMs' | 'idleTimeoutMs'>;
}

export interface ImageFileOptions {
  /** The source of chunks that no host has. */
  readonly origin?: FileOrigin | undefined;
  /**
   * Arriving chunks are written into a file, for `link`. `directory` is absolute, on any file system. The cache owns
   * the names `*.image` and `*.taken` in it. Default: a directory of the cache. A file in another directory replaces
   * one that its owner would write itself, so it may take the space that the cache leaves to other programs.
   */
  readonly cacheFile?: { readonly directory: string | undefined } | undefined;
  /** Whether the record and the manifest go into the catalog of this host. Default: true. */
  readonly isListed?: boolean | undefined;
  /** How long peers are asked for a descriptor, in milliseconds. */
  readonly searchMs?: number | undefined;
}

type SwarmListener = Pick<NonNullable<Parameters<Swarm['fetch']>[1]>, 'onSpread' | 'onQueued'>;

/** No callback may throw. `Swarm.fetch` describes the others. */
export interface FetchListener extends SwarmListener {
  /** Called with the number of further bytes received. Those of the origin include bytes that it sends on the way. */
  readonly onBytes?: ((bytes: number, isOrigin?: boolean) => void) | undefined;
  /** Called when the fetch begins, and when chunks were cached. */
  readonly onCounts?: ((counts: Readonly<ChunkCounts>) => void) | undefined;
}

export interface FillOptions extends AbortOptions, FetchListener {
  /** No reader waits for the chunks, so all other fetches of this host come first. */
  readonly isBackground?: boolean | undefined;
}

export type FileReadOptions = Omit<ReadOptions, 'isUrgent'>;

export interface ReadOptions extends AbortOptions, FetchListener {
  /**
   * The ranges are short, and a guest or a client waits for each. Their chunks come before all others, and also arrive
   * while the cache fails. Urgent reads that continue each other make the file read ahead.
   */
  readonly isUrgent?: boolean | undefined;
  /** The caller runs `fill` for these ranges. The read then fetches only chunks that it finds damaged. */
  readonly isFilled?: boolean | undefined;
}
