/** Manages the data of one lazy file: pins its chunks, serves reads, and downloads the rest in the background. */
import { asImage } from '@quarry/content';
import { addToCatalog, openImageFile, type ImageFile } from '@quarry/download';
import type { RunningDownload } from '@quarry/download/history';
import { dataBytesOf, rangeOf, type ImageRange } from '@quarry/image';
import { createSemaphore, type Abortable } from '@quarry/runtime';
import { fillFromBase } from './fill-from-base.ts';
import type { LazyFilesDeps } from './lazy-deps.ts';
import { restorePacks, savePacks } from './lazy-packs.ts';
import type { IdleOptions, RawImage } from './lazy-port.ts';
import { LAZY_PIN_PREFIX, lazyId } from './lazy-state.ts';
import type { SavedLazyState } from './saved-lazy-state.ts';
import { createSeederPins, type SeederPins } from './seeder-pins.ts';

/**
 * How far the file is registered on this host, which determines how to interpret a missing image record:
 * - `new`: the catalog may not have the record yet, so a missing record does not indicate a deletion.
 * - `resumed`: an earlier run of the daemon added the record. From here on, a missing record means a deleted image.
 * - `pinned`: this run has pinned the chunks and loaded their descriptors.
 */
type Registration = 'new' | 'resumed' | 'pinned';

export class LazyContent {
  readonly #deps: LazyFilesDeps;
  readonly #saved: SavedLazyState;
  readonly #closed: AbortSignal;
  readonly #savingPacks = createSemaphore(1);
  #registration: Registration;
  #seederPins: SeederPins;
  /** Open while the file is being filled. */
  #imageFile: ImageFile | undefined;
  /**
   * Serves occasional reads while the file is idle, meaning that no owner needs it to be downloaded yet. This
   * `ImageFile` has no backing file in the cache, and loads descriptors on demand.
   */
  #idleFile: ImageFile | undefined;
  /** The history entry, which spans all fill attempts until the file is complete or closed. */
  #download: RunningDownload | undefined;
  /** The time at which fetches started to fail because no host has a missing chunk. Reset whenever data arrives. */
  #noSourceSinceMs: number | undefined;

  constructor(deps: LazyFilesDeps, saved: SavedLazyState, closed: AbortSignal) {
    this.#deps = deps;
    this.#saved = saved;
    this.#closed = closed;
    this.#registration = saved.current.owners.size > 0 ? 'resumed' : 'new';
    this.#seederPins = createSeederPins(deps, saved.current.rawImage);
  }

  get isPinned(): boolean {
    return this.#registration === 'pinned';
  }

  /** Resolves to the verified bytes of a short range. Rejects as `ImageFile.read`. */
  async read(range: ImageRange, { signal }: Abortable): Promise<Uint8Array> {
    const { clock, observer } = this.#deps;
    const state = this.#saved.current;
    if ((this.#saved.isIdle || state.base) && !this.#open().has(range))
      await fillFromBase(this.#deps, this.#open(), state, { range, isUrgent: true, signal });
    const file = this.#open();
    const missedAtMs = file.has(range) ? undefined : clock.now();
    try {
      return Buffer.concat(await Array.fromAsync(file.read([range], { isUrgent: true, signal })));
    } finally {
      if (missedAtMs !== undefined) observer.readWaited(clock.now() - missedAtMs);
    }
  }

  /** Whether every chunk will survive a deletion of the image, because this host has it or a seeder pins it. */
  async isKept(owner: IdleOptions, options: Abortable): Promise<boolean> {
    return (await this.#seederPins.request(owner)?.isKept(options)) ?? true;
  }

  /** Pins the chunks on this host and on the seeders, and directs incoming chunks into the file. Idempotent. */
  async pin(options: Abortable, owner?: IdleOptions): Promise<void> {
    const { rawImage, base } = this.#saved.current;
    this.#seederPins.request({ ...owner, base });
    await this.#pinLocally(options);
    const isListed = this.#registration === 'new';
    await using idle = this.#saved.isIdle ? openImageFile(this.#deps, rawImage, { isListed }) : undefined;
    const descriptorOf = await (idle ?? this.#open()).describe(undefined, options);
    if (!idle) await this.#savingPacks.run(() => savePacks(this.#deps, this.#saved.current, descriptorOf));
    this.#registration = 'pinned';
  }

  /** Releases the seeder pins, so that the next `pin` call requests new ones for the current raw image. */
  resetSeederPins(): void {
    this.#seederPins.release();
    this.#seederPins = createSeederPins(this.#deps, this.#saved.current.rawImage);
  }

  /** Downloads all missing chunks, and resolves to a temporary path of the complete file. */
  async fill(onProgress: () => void, { signal }: Abortable): Promise<string> {
    const state = this.#saved.current;
    const { record, manifest } = state.rawImage;
    const image = asImage(record).ref;
    this.#download ??= this.#deps.downloads.begin({ image, via: 'lazy', totalBytes: dataBytesOf(manifest) });
    if (this.#idleFile) this.#download.follow(this.#idleFile);
    const file = this.#download.follow(this.#open());
    await fillFromBase(this.#deps, file, state, { range: rangeOf(manifest.imageBytes), isUrgent: false, signal });
    const onBytes = (): void => {
      this.#noSourceSinceMs = undefined;
      onProgress();
    };
    await file.fill(undefined, { isBackground: true, onBytes, signal });
    return await this.#open().link({ signal });
  }

  finishDownload(): void {
    this.#download?.end({ result: 'ok' });
    this.#download = undefined;
  }

  /** Records that a fetch found no source. Returns how long that has been the case, in milliseconds. */
  noteNoSource(): number {
    const nowMs = this.#deps.clock.now();
    this.#noSourceSinceMs ??= nowMs;
    return nowMs - this.#noSourceSinceMs;
  }

  /** Sets `LazyState.isDeleted` if the image has been deleted. */
  async noteDeletion(): Promise<void> {
    const { isDeleted, rawImage } = this.#saved.current;
    if (isDeleted || this.#registration === 'new') return;
    if (await this.#isDeleted(rawImage)) await this.#saved.update({ isDeleted: true });
  }

  /** Closes the files but keeps the pins, so that the next run can resume. `message` goes into the history entry. */
  async close(message: string): Promise<void> {
    await Promise.all([this.#imageFile?.close(), this.#idleFile?.close()]);
    this.#download?.end({ result: 'cancelled', message });
  }

  /** Undoes `pin`, and deletes the data of images that were deleted while they were pinned. */
  async release(): Promise<void> {
    const { cache, images } = this.#deps;
    const { rawImage, base } = this.#saved.current;
    const files = [this.#imageFile, this.#idleFile];
    this.#imageFile = undefined;
    this.#idleFile = undefined;
    for (const file of files) await file?.close();
    await this.noteDeletion();
    await cache.unpin(this.#pinReason());
    this.#seederPins.release();
    const deleted = this.#saved.current.isDeleted ? [rawImage] : [];
    if (base && (await this.#isDeleted(base))) deleted.push(base);
    for (const image of deleted) {
      // These chunks survived the deletion because they were pinned. Restore the image record, which `forget` needs to
      // find them.
      await addToCatalog(this.#deps, image, {});
      await images.forget(image);
    }
  }

  #open(): ImageFile {
    const { rawImage, directory } = this.#saved.current;
    this.#closed.throwIfAborted();
    if (this.#saved.isIdle) return (this.#idleFile ??= openImageFile(this.#deps, rawImage, { isListed: false }));
    // Only a new file adds the image record. Adding it again later would hide a deletion of the image.
    const isListed = this.#registration === 'new';
    this.#imageFile ??= openImageFile(this.#deps, rawImage, { cacheFile: { directory }, isListed });
    return this.#imageFile;
  }

  /**
   * Pins the chunks on this host. Also restores any lost manifest and descriptors, because a seeder that has lost the
   * raw image requests them from this host.
   */
  async #pinLocally(options: Abortable): Promise<void> {
    const { cache, images } = this.#deps;
    const { rawImage, base } = this.#saved.current;
    const isCacheNew = this.#registration !== 'new' && !(await cache.pins()).has(this.#pinReason());
    await cache.pin(new Set([...rawImage.manifest.packs, ...(base?.manifest.packs ?? [])]), this.#pinReason());
    await restorePacks(this.#deps, this.#saved.current, options);
    if (!isCacheNew && this.#noSourceSinceMs === undefined) return;
    if (!isCacheNew) await this.noteDeletion();
    if (!images.hasTombstone(rawImage.record)) await addToCatalog(this.#deps, rawImage, options);
  }

  /**
   * Checks for a tombstone or a missing image record. Every kind of deletion removes the record, but not all leave a
   * tombstone.
   */
  async #isDeleted({ record }: RawImage): Promise<boolean> {
    const records = await this.#deps.catalog.findRecords(record.ref);
    return this.#deps.images.hasTombstone(record) || records.length === 0;
  }

  #pinReason(): string {
    return LAZY_PIN_PREFIX + lazyId(this.#saved.name, this.#saved.current.directory);
  }
}
