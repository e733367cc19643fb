/**
 * Options for reading an image from the cluster, which requires a manifest. `Driver` switches between the cluster and
 * the origin.
 */
import { NO_BYTES, receivedOf, totalOf, type DownloadProgress, type OriginImage, type PackId } from '@quarry/content';
import { createDescriptorCache, type ImageRange, type VerifiedBlock } from '@quarry/image';
import { backoffMs, unlessAborted, type Abortable } from '@quarry/runtime';
import type { LimitedOrigin } from './direct/limited-origin.ts';
import { DOES_NOT_FIT } from './file/file-fetches.ts';
import { isDiscarded } from './file/file-packs.ts';
import type { FetchListener, ImageFile, ImageFileDeps } from './file/file-port.ts';
import { openImageFile } from './file/image-file.ts';
import { readDirectly } from './file/read-directly.ts';
import type { DownloadTuning } from './options.ts';
import type { ClusterSource } from './resolver.ts';
import type { FoundManifest } from './resolving/find-image.ts';
import { UncachedRead } from './uncached-read.ts';

export interface ClusterReadOptions extends Abortable, Pick<FetchListener, 'onCounts'> {
  readonly image: OriginImage;
  readonly range: ImageRange;
  readonly origin: LimitedOrigin | undefined;
  readonly tuning: Pick<DownloadTuning, 'searchMs' | 'retryMs' | 'idleTimeoutMs'>;
  /** Called when filling the range fails. */
  readonly onChange: () => void;
}

/**
 * Maximum number of received but not yet cached bytes that count as progress. Without this cap, a peer could keep a
 * download alive by sending segments that it never completes.
 */
const MAX_UNFINISHED_BYTES = 64 * 2 ** 20;
const SKIPPED = new Error('these bytes were already read from Glance');

/**
 * Reads a range of an `ImageFile` while filling it in the background. A failed fill is retried. A range that does not
 * fit in the cache bypasses it.
 */
export class ClusterRead implements ClusterSource {
  spreads = 0;
  waits = 0;
  readonly origin: ClusterSource['origin'];
  readonly #file: ImageFile;
  readonly #deps: ImageFileDeps;
  readonly #options: ClusterReadOptions;
  readonly #closing = new AbortController();
  readonly #signal: AbortSignal;
  #reading: { at: number; readonly blocks: AsyncGenerator<Uint8Array, void>; stop(): void } | undefined;
  #filling: Promise<void> = Promise.resolve();
  #failure: ClusterSource['failure'];
  #uncached: UncachedRead | undefined;
  #receivedBytes = 0;
  #cachedBytes = 0;
  #hasReadOrigin = false;

  private constructor(deps: ImageFileDeps, found: FoundManifest, options: ClusterReadOptions) {
    const { origin: reader, image, tuning } = options;
    const origin = reader && { reader, image };
    this.#file = openImageFile(deps, found, { origin, searchMs: tuning.searchMs });
    const { manifest, originScan: scan } = this.#file;
    const descriptorOf = createDescriptorCache(deps, manifest);
    this.origin = scan && {
      scan,
      read: (range, reading) => {
        this.#hasReadOrigin = true;
        const through = this.#uncached ? { cursor: scan.cursor, write: async () => {} } : scan;
        return readDirectly({ cache: deps.cache, manifest, descriptorOf, scan: through }, range, reading);
      },
    };
    this.#deps = deps;
    this.#options = options;
    this.#signal = AbortSignal.any([options.signal, this.#closing.signal]);
  }

  /**
   * Resolves once the pack descriptors for the range are available and the fill has started.
   * @throws the errors of `ImageFile.describe`
   */
  static async open(deps: ImageFileDeps, found: FoundManifest, options: ClusterReadOptions): Promise<ClusterRead> {
    const { range, signal } = options;
    const opened = new ClusterRead(deps, found, options);
    try {
      if (!opened.#file.has(range)) await opened.#file.describe([range], { signal });
    } catch (error) {
      await opened.close();
      throw error;
    }
    opened.#keepFilling().catch(() => {}); // rejects only when the read is closed
    return opened;
  }

  get failure(): ClusterSource['failure'] {
    return this.#uncached ? this.#uncached.failure : this.#failure;
  }

  async read(at: number): Promise<VerifiedBlock> {
    if (this.#uncached) return await this.#uncached.read(at);
    return await this.#readCached(at).catch((error: unknown) => {
      if (!this.#uncached || at !== this.#reading?.at) throw error;
      return this.#uncached.read(at);
    });
  }

  async #readCached(at: number): Promise<VerifiedBlock> {
    const { range } = this.#options;
    if (this.origin && at > range.from) this.origin.scan.deliveredTo = at;
    const reading = this.#reading?.at === at ? this.#reading : this.#readFrom(at);
    const { value: bytes } = await reading.blocks.next();
    if (!bytes) throw new TypeError(`byte ${at} is outside the requested range`);
    reading.at += bytes.length;
    // Wait for the fill, which reports its final byte counts shortly after the last chunk becomes readable.
    if (reading.at === range.to && !this.#hasReadOrigin && this.#file.has(range)) await this.#filling;
    return { offset: at, length: bytes.length, bytes };
  }

  has(at: number): boolean {
    return this.#file.has({ from: at, to: at + 1 });
  }

  recycle(bytes: Uint8Array): void {
    this.#file.recycle(bytes);
  }

  arrivedBytes(): number {
    const unfinishedBytes = Math.min(this.#receivedBytes, this.#cachedBytes + MAX_UNFINISHED_BYTES);
    return Math.max(this.#cachedBytes, unfinishedBytes) + receivedOf(this.#uncached?.bytesBySource ?? NO_BYTES);
  }

  progress(): DownloadProgress {
    const cached = this.#file.progress();
    if (!this.#uncached) return cached;
    const { peer, seeder } = this.#uncached.bytesBySource;
    return { ...cached, peer: cached.peer + peer, seeder: cached.seeder + seeder, missingBytes: undefined };
  }

  async close(): Promise<void> {
    this.#closing.abort(new Error('the download was closed'));
    this.#reading?.stop();
    await this.#file.close();
  }

  #readFrom(at: number) {
    this.#reading?.stop();
    const skipped = new AbortController();
    const signal = AbortSignal.any([this.#signal, skipped.signal]);
    const blocks = this.#file.read([{ from: at, to: this.#options.range.to }], { isFilled: true, signal });
    const stop = (): void => {
      skipped.abort(SKIPPED);
      void blocks.return();
    };
    this.#reading = { at, blocks, stop };
    return this.#reading;
  }

  /** Repeats the fill after a failure (with exponential backoff), and whenever the cache loses chunks of the image. */
  async #keepFilling(): Promise<void> {
    const { cache, clock } = this.#deps;
    const { tuning, onChange } = this.#options;
    const signal = this.#signal;
    let onLoss = (): void => {};
    // The packs of a deleted image remain readable, so discarding them does not count as data loss.
    const isDamaged = (pack: PackId): boolean => this.#file.manifest.packs.includes(pack) && !isDiscarded(cache, pack);
    const stopListening = cache.onAbsent((pack) => isDamaged(pack) && onLoss());
    try {
      for (let failures = 0; ;) {
        const loss = new Promise<void>((resolve) => (onLoss = resolve));
        this.#filling = this.#fillOnce();
        await this.#filling;
        if (this.#failure?.error === DOES_NOT_FIT) return this.#bypassCache();
        if (this.#failure) {
          onChange();
          await clock.sleep(backoffMs(failures, 4 * tuning.retryMs, tuning.idleTimeoutMs), { signal });
          failures += 1;
        } else await unlessAborted(loss, { signal });
      }
    } finally {
      stopListening();
    }
  }

  #bypassCache(): void {
    const { range, origin, onChange } = this.#options;
    const options = { range, hasOrigin: origin !== undefined, onChange, signal: this.#signal };
    this.#deps.logger.info('not caching an image, because it does not fit', { image: this.#file.record.ref });
    this.#uncached = new UncachedRead(this.#deps, this.#file, options);
    this.#reading?.stop();
  }

  /** Runs one fill attempt. Never rejects: any error is stored in `#failure`. */
  async #fillOnce(): Promise<void> {
    const { range: whole, onCounts } = this.#options;
    const scan = this.origin?.scan;
    const range = { from: Math.max(whole.from, scan?.deliveredTo ?? 0), to: whole.to };
    this.#failure = undefined;
    if (this.#file.has(range)) return;
    const earlierBytes = this.#cachedBytes + (scan?.cachedBytes ?? 0);
    try {
      await this.#file.fill([range], {
        isOptional: true,
        signal: this.#signal,
        onCounts: (counts) => {
          const swarmBytes = earlierBytes + totalOf(counts.bytesBySource) - (scan?.cachedBytes ?? 0);
          this.#cachedBytes = Math.max(this.#cachedBytes, swarmBytes);
          onCounts?.(counts);
        },
        onBytes: (bytes, isOrigin) => void (this.#receivedBytes += isOrigin ? 0 : bytes),
        onSpread: () => void (this.spreads += 1),
        onQueued: () => void (this.waits += 1),
      });
    } catch (error) {
      this.#failure = { error };
    }
  }
}
