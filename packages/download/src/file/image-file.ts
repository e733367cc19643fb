/** Implements `ImageFile`. The design follows desync's sparse file and stargz-snapshotter's blobs. */
import type { FetchProgress } from '@quarry/content';
import { freeBytes } from '@quarry/content/chunk-bytes';
import { imageDefaults, isAllPresent, linkCacheFile, openBatch, openBlockReader } from '@quarry/image';
import { packsIn, rangeOf, selectOldChunks } from '@quarry/image';
import type { FileBatch, ImageRange, OpenBatch, VerifiedBlock } from '@quarry/image';
import { errorCode, type Abortable, type AbortOptions } from '@quarry/runtime';
import type { FoundManifest } from '../resolving/find-image.ts';
import { createFileFetches, type FileFetches } from './file-fetches.ts';
import { createFilePacks, type FilePacks } from './file-packs.ts';
import type {
  FileReadOptions,
  FillOptions,
  ImageFile,
  ImageFileDeps,
  ImageFileOptions,
  ReadOptions,
} from './file-port.ts';
import { createFileProgress } from './file-progress.ts';
import { oneAhead } from './one-ahead.ts';
import { OriginScan } from './origin-scan.ts';
import { predictReads, type Run } from './predict-reads.ts';
import { readRanges, type RangeReadDeps } from './read-ranges.ts';
import { readUncached, untilLoss } from './read-uncached.ts';
import { rememberDescriptors } from './remember-descriptors.ts';

const ZEROS = new Uint8Array(imageDefaults.stepBytes);
const MAX_READS_AHEAD = 8;
/** `link` refetches chunks that turn out to be corrupt. After this many attempts, the disk is considered faulty. */
const MAX_LINK_ATTEMPTS = 4;

/**
 * The manifest must be signed by a seeder, because data is verified only against its chunk digests, not against an
 * image hash.
 */
export function openImageFile(deps: ImageFileDeps, found: FoundManifest, options: ImageFileOptions = {}): ImageFile {
  return new OpenFile({ ...deps, swarm: rememberDescriptors(deps.swarm) }, found, options);
}

class OpenFile implements ImageFile {
  readonly record: FoundManifest['record'];
  readonly manifest: FoundManifest['manifest'];
  readonly originScan: OriginScan | undefined;
  readonly #deps: ImageFileDeps;
  readonly #options: ImageFileOptions;
  readonly #closing = new AbortController();
  readonly #packs: FilePacks;
  readonly #fetches: FileFetches;
  readonly #progress = createFileProgress();
  readonly #reference;
  readonly #buffers;
  /** Pending calls that use the cache. */
  readonly #calls = new Set<Promise<unknown>>();
  #runs: readonly Run[] = [];
  #readsAhead = 0;

  constructor(deps: ImageFileDeps, { record, manifest }: FoundManifest, options: ImageFileOptions) {
    const { cache, clock } = deps;
    this.record = record;
    this.manifest = manifest;
    this.#deps = deps;
    this.#options = options;
    this.#packs = createFilePacks(deps, this, options, this.#closing);
    this.originScan = options.origin && new OriginScan({ cache, clock, ...options.origin });
    // A file in another directory does not count toward the cache's size limit.
    const fetchDeps = options.cacheFile?.directory === undefined ? deps : { ...deps, reserveCache: undefined };
    this.#fetches = createFileFetches(
      fetchDeps,
      this,
      { packs: this.#packs, progress: this.#progress },
      this.originScan,
    );
    this.#reference = cache.reference(manifest.packs, { mayUseReserve: options.cacheFile?.directory !== undefined });
    this.#buffers = createBuffers(deps);
  }

  async *read(ranges: readonly ImageRange[], options: ReadOptions = {}): AsyncGenerator<Uint8Array, void, undefined> {
    const reading = { ...options, ...this.#untilClosed(options) };
    // The next block is read and verified while the caller sends this one.
    const blocks = options.isUrgent
      ? this.#readUrgently(ranges, reading)
      : oneAhead(({ signal }) => this.#readBlocks(ranges, { ...reading, signal }), reading);
    for await (const { length, bytes } of blocks) {
      if (bytes) yield bytes;
      else for (let left = length; left > 0; left -= ZEROS.length) yield ZEROS.subarray(0, left);
    }
  }

  async *readFiles(
    ranges: readonly ImageRange[],
    options: FileReadOptions = {},
  ): AsyncGenerator<FileBatch, void, undefined> {
    const { descriptorOf } = this.#packs;
    const openBatches = ({ signal }: Abortable): AsyncGenerator<OpenBatch, void> =>
      this.#readWith(
        ranges,
        { ...options, signal },
        () => (range, following) =>
          openBatch(this.#deps, this.manifest, chain(range, following), { descriptorOf, isOld: () => false, signal }),
      );
    // The next batch is opened while the caller clones or copies this one.
    for await (const opened of oneAhead(openBatches, this.#untilClosed(options))) {
      await using batch = opened;
      yield batch;
    }
  }

  fill(ranges = this.#all(), { isBackground, ...options }: FillOptions = {}) {
    const priority = isBackground ? 'background' : 'normal';
    return this.#track(this.#fetches.fetch(ranges, priority, { ...options, ...this.#untilClosed(options) }));
  }

  async link(options: AbortOptions = {}): Promise<string> {
    const { cacheFile } = this.#options;
    if (!cacheFile) throw new TypeError('linking an image file requires the cacheFile option');
    await this.describe(this.#all(), options);
    const isOld = selectOldChunks(this.#deps.cache, this.manifest.packs);
    const digestRanges = this.#deps.compute?.digestRanges;
    const linking = { ...cacheFile, digestRanges, isOld, ...this.#untilClosed(options) };
    for (let attempt = 1; ; attempt += 1) {
      await this.fill(this.#all(), options);
      try {
        return await this.#track(linkCacheFile(this.#deps, this.manifest, await this.describe(), linking));
      } catch (error) {
        if (errorCode(error) !== 'IMAGE_CHUNKS_ABSENT' || attempt === MAX_LINK_ATTEMPTS) throw error;
      }
    }
  }

  describe(ranges = this.#all(), options: AbortOptions = {}) {
    return this.#track(this.#packs.prepare(ranges, this.#untilClosed(options)));
  }

  has(range: ImageRange): boolean {
    return isAllPresent(this.#deps.cache, this.manifest, range, (pack) => this.#packs.described.get(pack));
  }

  progress() {
    return { ...this.#progress.progress(), origin: this.originScan?.receivedBytes ?? 0 };
  }

  recycle(bytes: Uint8Array): void {
    this.#buffers.recycle(bytes);
  }

  async close(): Promise<void> {
    this.#closing.abort(new Error('the image file is closed'));
    await Promise.allSettled([...this.#calls, this.originScan?.close()]);
    this.#reference.release();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #readBlocks(ranges: readonly ImageRange[], options: ReadOptions & Abortable): AsyncGenerator<VerifiedBlock, void> {
    const { signal } = options;
    const reading = { ranges, descriptorOf: this.#packs.descriptorOf, allocate: this.#buffers.allocate, signal };
    return this.#readWith(ranges, options, () => openBlockReader(this.#deps, this.manifest, reading));
  }

  /** Calls `openReader` once the packs of the ranges have been added to the cache. */
  async *#readWith<Block extends { readonly length: number }>(
    ranges: readonly ImageRange[],
    options: ReadOptions & Abortable,
    openReader: () => RangeReadDeps<Block>['readBlock'],
  ): AsyncGenerator<Block, void> {
    const { isUrgent, isFilled = false, signal, ...listener } = options;
    const isMiss = !ranges.every((range) => this.has(range));
    await this.#track<unknown>(isMiss ? this.#packs.describe(ranges, { signal }) : this.#packs.list({ signal }));
    const reader = openReader();
    const priority = isUrgent ? 'urgent' : 'normal';
    const deps: RangeReadDeps<Block> = {
      cache: this.#deps.cache,
      packs: new Set(packsIn(this.manifest, ranges)),
      readBlock: (range, following) => this.#track(reader(range, following)),
      fetch: (rest, fetching) => this.#track(this.#fetches.fetch(rest, priority, { ...listener, ...fetching })),
    };
    yield* readRanges(deps, ranges, { isMiss, isFilled, signal });
  }

  async *#readUrgently(ranges: readonly ImageRange[], options: ReadOptions & Abortable): AsyncGenerator<VerifiedBlock> {
    const { signal } = options;
    for (const range of ranges) {
      this.#readAheadOf(range);
      let { from } = range;
      try {
        for await (const block of untilLoss(this.#readBlocks([range], options), this.#deps.cacheLoss?.())) {
          from += block.length;
          yield block;
        }
      } catch (error) {
        // Cache failures surface under many error codes, even from inside a fetch, so retry without the cache after
        // almost any error. An unnecessary retry is better than an I/O error in the guest.
        if (signal.aborted || errorCode(error) === 'IMAGE_CHUNKS_ABSENT') throw error;
        if (from === range.to) continue;
        this.#deps.logger.debug('bypassing the cache for an urgent read', { image: this.record.ref, error });
        const known = { manifest: this.manifest, described: this.#packs.described };
        const onNoSource = (): void => this.#deps.swarm.reportNoSource(this.record);
        using counted = this.#progress.begin();
        const onProgress = ({ bytesBySource }: FetchProgress): void => counted.update(bytesBySource);
        const bytes = await readUncached(this.#deps, known, { from, to: range.to }, { signal, onNoSource, onProgress });
        yield { offset: from, length: bytes.length, bytes };
      }
    }
  }

  #readAheadOf(range: ImageRange): void {
    const { runs, ahead } = predictReads(this.#runs, { ...range, isMiss: !this.has(range) });
    this.#runs = runs;
    const wanted = ahead && { from: ahead.from, to: Math.min(ahead.to, this.manifest.imageBytes) };
    if (!wanted || this.has(wanted) || this.#readsAhead >= MAX_READS_AHEAD) return;
    this.#readsAhead += 1;
    this.#track(this.#fetches.fetch([wanted], 'readAhead', { signal: this.#closing.signal }))
      .catch((error: unknown) => this.#deps.logger.debug('readahead failed', { image: this.record.ref, error }))
      .finally(() => (this.#readsAhead -= 1));
  }

  #all(): readonly ImageRange[] {
    return [rangeOf(this.manifest.imageBytes)];
  }

  #untilClosed({ signal }: AbortOptions): Abortable {
    return { signal: signal ? AbortSignal.any([signal, this.#closing.signal]) : this.#closing.signal };
  }

  #track<T>(call: Promise<T>): Promise<T> {
    this.#calls.add(call);
    return call.finally(() => this.#calls.delete(call));
  }
}

function* chain(first: ImageRange, following: Iterable<ImageRange>): Generator<ImageRange> {
  yield first;
  yield* following;
}

/**
 * Creates the buffer allocator for reads. Allocating a new megabyte for each block costs more than reading and hashing
 * it, so blocks come from a shared-memory pool. The pool is used only after the caller has recycled a buffer, because
 * shared memory that is never recycled is freed slowly.
 */
function createBuffers({ compute }: ImageFileDeps) {
  const pool = compute?.blocks.openPool();
  const inUse = new WeakSet<ArrayBufferLike>();
  let isRecycling = false;
  return {
    allocate: (length: number): Uint8Array => {
      const bytes = isRecycling && pool ? pool.take().subarray(0, length) : new Uint8Array(length);
      inUse.add(bytes.buffer);
      return bytes;
    },
    recycle(bytes: Uint8Array): void {
      if (!inUse.delete(bytes.buffer)) return;
      isRecycling = true;
      pool?.give(bytes);
      freeBytes(bytes); // free now, or each download waiting on the network would hold a megabyte
    },
  };
}
