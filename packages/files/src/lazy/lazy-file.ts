/**
 * The lifecycle of one lazy file, implemented as a reconciliation loop. Each round inspects the directory and performs
 * whichever steps remain: completing the file, replacing the owners' links, and removing the file. A round after a
 * crash or an error therefore needs no special handling. While all owners are idle, a round only checks their links.
 */
import { lstat } from 'node:fs/promises';
import { join } from 'node:path';
import { asImage, findFormats } from '@quarry/content';
import { isTrusted, listImage, openImageFile } from '@quarry/download';
import type { ImageFile } from '@quarry/download';
import type { RunningDownload } from '@quarry/download/records';
import { dataBytesOf, rangeOf, type ImageRange } from '@quarry/image';
import { codesOf, createSemaphore, errorCode, exists, messageOf, syncDirectory } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import { lazyHeadPath, lazyInfoPath, lazyPacksPath, lazyRawPath } from '../protocol/lazy-protocol.ts';
import type { LazyFileInfo } from '../protocol/lazy-protocol.ts';
import { confirmRawImage } from './confirm-raw-image.ts';
import { fillFromBase } from './fill-from-base.ts';
import { findHoles } from './find-holes.ts';
import type { LazyFilesDeps } from './lazy-deps.ts';
import { restorePacks, savePacks } from './lazy-packs.ts';
import type { RawImage, IdleOptions, LinkService } from './lazy-port.ts';
import { LAZY_PIN_PREFIX, lazyId, shortDigest } from './lazy-state.ts';
import type { LazyState, LazyStates } from './lazy-state.ts';
import { createSeederPins, type SeederPins } from './seeder-pins.ts';

export interface LazyFileDeps extends LazyFilesDeps {
  readonly states: LazyStates;
  readonly linkServiceOf: (directory: string) => LinkService | undefined;
  /** Called when an owner no longer needs the file. */
  readonly onDone: (file: LazyFile, label: string, openedAtMs: number) => void;
}

interface NewOwner {
  readonly label: string;
  readonly timeoutMs: number;
  readonly idle: IdleOptions | undefined;
}

/** How long after `open` an owner can still be creating its link. */
const LINK_WITHIN_MS = 600_000;
const MIN_PAUSE_MS = 500;
const MAX_PAUSE_MS = 8000;
/**
 * Grace period after a link is replaced, so that a program that has just resolved the old link still finds the file.
 */
const LINGER_MS = 2000;
/**
 * The links are removed if no host has provided a missing chunk for this long. This is longer than a controller reboot.
 */
const ABANDON_MS = 15 * 60_000;
const NO_SOURCE = new Set(['SWARM_NO_SOURCE', 'IMAGE_UNKNOWN_LAYOUT', 'SWARM_NOT_SIGNED', 'LAZY_NO_PEERS']);

/** Calls to `add`, `drop` and `remove` must be serialized by the caller. */
export class LazyFile {
  state: LazyState;
  isComplete = false;
  /** Whether a seeder of this cluster has signed different content for the image. */
  isForged = false;
  /** The error message of the last round, if it failed. */
  problem: string | undefined;
  readonly #deps: LazyFileDeps;
  readonly #stop = new AbortController();
  readonly #saving = createSemaphore(1);
  readonly #name: string;
  #seederPins: SeederPins;
  /** Whether a seeder of this cluster has signed the file's content. See `confirm-raw-image.ts`. */
  #isConfirmed: boolean;
  /**
   * Owners that are being dropped, in the format of `LazyState.owners`. They must not be given a new hard link, which
   * would never be removed.
   */
  readonly #done = new Map<string, number>();
  /** Open while the file is incomplete. */
  #imageFile: ImageFile | undefined;
  /**
   * Serves the occasional reads of an idle file. It has no cache file and loads only the descriptors that those reads
   * need.
   */
  #idleFile: ImageFile | undefined;
  /** The download record, which runs from the first fill attempt until the file is complete or closed. */
  #download: RunningDownload | undefined;
  #hasBegun = false;
  /** Whether `add` is running, in which case `NAME.json` may be about to be written. */
  #isAnnouncing = false;
  #hasReplacedLinks = false;
  /** When a round first failed for lack of a source. Reset whenever a chunk arrives. */
  #noSourceSinceMs: number | undefined;
  /**
   * Whether the record has ever been in the catalog. Only in that case does a missing record mean that the image was
   * deleted.
   */
  #wasListed: boolean;
  #waking = new AbortController();
  #running: Promise<void> | undefined;

  constructor(deps: LazyFileDeps, state: LazyState) {
    this.#deps = deps;
    this.state = state;
    this.#name = state.rawImage.manifest.id;
    this.#seederPins = createSeederPins(deps, state.rawImage);
    this.#isConfirmed = isTrusted(deps.trust, state.rawImage.record);
    this.#wasListed = state.owners.size > 0;
  }

  /**
   * Resolves to the verified data of a short range. Rejects with the errors of `ImageFile.read`, and also if the file
   * is already complete.
   */
  readonly read = async (range: ImageRange, options: Abortable): Promise<Uint8Array> => {
    if (this.isComplete) throw new Error('the lazy file is already complete');
    if (!this.#isConfirmed) throw new Error('the lazy file is signed only by a previous cluster key');
    if ((this.isIdle || this.state.base) && !this.#open().has(range))
      await fillFromBase(this.#deps, this.#open(), this.state, { range, isUrgent: true, ...options });
    return await this.#readFromCluster(range, options);
  };

  async #readFromCluster(range: ImageRange, { signal }: Abortable): Promise<Uint8Array> {
    const { clock, observer } = this.#deps;
    const file = this.#open();
    const missedAtMs = file.has(range) ? undefined : clock.now();
    try {
      return Buffer.concat(await Array.fromAsync(file.read([range], { isUrgent: true, signal })));
    } finally {
      if (missedAtMs !== undefined) observer.readWaited(clock.now() - missedAtMs);
    }
  }

  /** Whether no owner needs the complete file. Also true for a new file that has no owners yet. */
  get isIdle(): boolean {
    const { owners, idleOwners } = this.state;
    return owners.keys().every((label) => idleOwners.includes(label));
  }

  /** Whether an owner is waiting for chunks, or for the complete file to replace its link. */
  get isPending(): boolean {
    return !this.isIdle && !(this.isComplete && this.#hasReplacedLinks);
  }

  /**
   * Adds an owner and persists it so that it survives a crash. Resolves to whether the chunks would survive a deletion
   * of the image.
   */
  async add({ label, timeoutMs, idle }: NewOwner, options: Abortable): Promise<boolean> {
    const { rawImage, directory, owners } = this.state;
    const others = this.state.idleOwners.filter((other) => other !== label);
    const idleOwners = idle ? [...others, label] : others;
    const { copy, base } = idle ?? this.state;
    const isKept = async (): Promise<boolean> =>
      this.isComplete || ((await this.#seederPins.request({ ...idle, base })?.isKept(options)) ?? true);
    // Check first, so that an owner that will be rejected does not start the download of an idle file.
    if (owners.size > 0 && !(await isKept())) return false;
    this.#isAnnouncing = true;
    using _announcing = { [Symbol.dispose]: () => void (this.#isAnnouncing = false) };
    // Save the state first, so that a crash cannot leave behind a pin or file that the next run does not know about.
    await this.#save({ owners: new Map(owners).set(label, this.#deps.clock.wallMs()), idleOwners, copy, base });
    const info: LazyFileInfo = { bytes: rawImage.manifest.imageBytes, timeoutMs, holes: findHoles(rawImage.manifest) };
    const writing = this.#deps.fileNames.replace(
      lazyInfoPath(directory, this.#name),
      Buffer.from(JSON.stringify(info)),
    );
    const beginning = this.isComplete || this.#begin(options, idle).then(isKept);
    await Promise.allSettled([writing, beginning]);
    await writing;
    return await beginning;
  }

  /** See `OpenOptions.headBytes`. */
  async saveHead(headBytes: number, options: Abortable): Promise<void> {
    const { rawImage, directory } = this.state;
    const path = lazyHeadPath(directory, this.#name);
    if ((await exists(path)) || this.isComplete) return;
    const head = await this.read({ from: 0, to: Math.min(headBytes, rawImage.manifest.imageBytes) }, options);
    const [format] = findFormats(Buffer.from(head));
    // `quarry fuse` would fail the read with an I/O error.
    if (format !== undefined) throw new Error(`its disk starts with an image header (${format})`);
    await this.#deps.fileNames.replace(path, head);
  }

  /** Removes an owner, and resolves to the number of remaining owners. */
  async drop(label: string): Promise<number> {
    const owners = new Map(this.state.owners);
    if (!owners.delete(label)) return owners.size;
    await this.#deps.fileNames.remove(this.#pathFor(label));
    await this.#save({ owners });
    this.#done.delete(label);
    return owners.size;
  }

  /** Starts the reconciliation loop, or triggers its next round immediately. */
  wake(): void {
    this.#waking.abort();
    this.#running ??= this.#run().catch(() => {}); // rejects only when the file is stopped
  }

  async stop(): Promise<void> {
    this.#stop.abort(new Error('the lazy file is closed'));
    await this.#running;
    await Promise.all([this.#imageFile?.close(), this.#idleFile?.close()]);
    this.#download?.end({ result: 'cancelled', message: this.problem ?? 'the lazy file was closed' });
  }

  async remove(): Promise<void> {
    const { directory } = this.state;
    const { fileNames } = this.#deps;
    await this.stop();
    await this.#release();
    await fileNames.remove(lazyInfoPath(directory, this.#name));
    await fileNames.remove(lazyHeadPath(directory, this.#name));
    await fileNames.remove(lazyPacksPath(directory, this.#name));
    // `quarry fuse` removes the complete file once its last reader has closed it.
    await this.#deps.states.remove(this.state);
  }

  async #run(): Promise<void> {
    const { clock, logger } = this.#deps;
    const { signal } = this.#stop;
    for (let pauseMs = MIN_PAUSE_MS; ; pauseMs = Math.min(MAX_PAUSE_MS, 2 * pauseMs)) {
      this.#waking = new AbortController();
      try {
        await this.#round({ signal });
        this.problem = undefined;
      } catch (error) {
        signal.throwIfAborted();
        if (this.problem === undefined)
          logger.warn('cannot complete a lazy file; will keep retrying', {
            image: this.state.rawImage.record.ref,
            error,
          });
        this.problem = messageOf(error);
        await this.#repair(codesOf(error), { signal }).catch((cause: unknown) =>
          logger.warn('cannot recover a lazy file after an error', { error: cause }),
        );
      }
      const waking = { signal: AbortSignal.any([signal, this.#waking.signal]) };
      await clock.sleep(pauseMs, waking).catch(() => signal.throwIfAborted());
      if (waking.signal.aborted) pauseMs = MIN_PAUSE_MS / 2;
    }
  }

  async #round(options: Abortable): Promise<void> {
    const { clock, logger, fileNames } = this.#deps;
    const { rawImage, directory, isAbandoned = false } = this.state;
    if (await this.#dropUnannounced(options)) return;
    const raw = lazyRawPath(directory, this.#name);
    const wasComplete = this.isComplete;
    this.isComplete = await exists(raw);
    if (!this.isComplete) {
      if (this.isIdle && !(await this.#findUse(options))) return;
      if (!this.#isConfirmed) await this.#confirm(options);
      await this.#begin(options);
      await this.#fill(options);
      await fileNames.rename(await this.#open().link(options), raw);
      await syncDirectory(directory);
      this.isComplete = true;
      logger.info('lazy file is complete', { image: rawImage.record.ref, directory });
    }
    this.#download?.end({ result: 'ok' });
    this.#download = undefined;
    const linkService = this.#deps.linkServiceOf(directory);
    const replacing = async ([label, openedAtMs]: readonly [string, number]): Promise<void> => {
      if (this.#done.get(label) === openedAtMs) return this.#deps.onDone(this, label, openedAtMs);
      const path = this.#pathFor(label);
      // Fall back to copying, because Linux refuses the hard link if libvirt has changed the file's owner.
      if (!(await exists(path))) await fileNames.link(raw, path).catch(() => this.#copyTo(path, options));
      const isReplaced = await linkService?.replaceLink(
        { name: this.#name, directory, label, path, isAbandoned },
        options,
      );
      if (!isReplaced && clock.wallMs() - openedAtMs < LINK_WITHIN_MS) return;
      await clock.sleep(LINGER_MS, options);
      this.#done.set(label, openedAtMs);
      this.#deps.onDone(this, label, openedAtMs);
    };
    const releasing = wasComplete && this.problem === undefined ? [] : [this.#release()];
    const results = await Promise.allSettled([
      ...releasing,
      ...Array.from(linkService ? this.state.owners : [], replacing),
    ]);
    this.#hasReplacedLinks = results.every(({ status }) => status === 'fulfilled');
    for (const result of results) if (result.status === 'rejected') throw result.reason;
  }

  /**
   * Drops owners for which a crash or an error in `add` prevented `NAME.json` from being written. Such an owner never
   * receives a link, and `quarry fuse` would remove the complete file. Resolves to whether the file has only such
   * owners.
   */
  async #dropUnannounced(options: Abortable): Promise<boolean> {
    const { directory, owners } = this.state;
    const linkService = this.#deps.linkServiceOf(directory);
    if (this.#isAnnouncing || !linkService?.checkLink) return false;
    const failure = await lstat(lazyInfoPath(directory, this.#name)).catch((error: unknown) => errorCode(error));
    if (failure !== 'ENOENT') return false;
    for (const [label, openedAtMs] of owners) {
      const link = { name: this.#name, directory, label, mayRemove: false };
      if ((await linkService.checkLink(link, options)) !== 'missing') return false;
      this.#deps.onDone(this, label, openedAtMs);
    }
    return true;
  }

  async #confirm(options: Abortable): Promise<void> {
    await this.#save(await confirmRawImage(this.#deps, this.state, options));
    this.#seederPins.release();
    this.#seederPins = createSeederPins(this.#deps, this.state.rawImage);
    this.#isConfirmed = true;
  }

  /** Handles the errors that would otherwise just recur in the next round. */
  async #repair(codes: readonly string[], options: Abortable): Promise<void> {
    if (codes.includes('EACCES')) await this.#deps.linkServiceOf(this.state.directory)?.restoreAccess?.(options);
    if (codes.some((code) => NO_SOURCE.has(code))) await this.#abandonIfDead(options);
    if (codes.includes('LAZY_UNTRUSTED')) await this.#abandonForged(options);
  }

  /**
   * Removes the links of a forged file immediately. `status` lists the affected instances until Nova has downloaded the
   * image again.
   */
  async #abandonForged(options: Abortable): Promise<void> {
    this.isForged = true;
    const { directory, owners } = this.state;
    for (const [label, openedAtMs] of owners) {
      const link = { name: this.#name, directory, label, isReplaceable: true };
      const linkService = this.#deps.linkServiceOf(directory);
      const abandoned = await linkService?.abandonLink?.(link, options);
      if (!abandoned || (abandoned.isUsed && !(await exists(abandoned.path)))) continue;
      const instances = await linkService?.findInstances?.(link, options);
      this.#deps.logger.error('removed a forged lazy file; rebuild the instances that used it', {
        image: label,
        instances,
      });
      this.#deps.onDone(this, label, openedAtMs);
    }
  }

  /**
   * Removes the links of a file that has had no source for too long. Running guests keep their open handles, so the
   * file remains and is filled from whatever the owner downloads instead.
   */
  async #abandonIfDead(options: Abortable): Promise<void> {
    const { clock, images } = this.#deps;
    const { rawImage, directory, owners } = this.state;
    const linkService = this.#deps.linkServiceOf(directory);
    this.#noSourceSinceMs ??= clock.now();
    if (!linkService?.abandonLink || this.isComplete || clock.now() - this.#noSourceSinceMs < ABANDON_MS) return;
    if (!this.state.isAbandoned) await this.#save({ isAbandoned: true });
    const isReplaceable = !images.hasTombstone(rawImage.record);
    for (const [label, openedAtMs] of owners) {
      const link = { name: this.#name, directory, label, isReplaceable };
      const { path, isUsed } = await linkService.abandonLink(link, options);
      if (!isUsed) this.#deps.onDone(this, label, openedAtMs);
      else if (isReplaceable && (await exists(path))) await this.#save({ copy: path });
    }
  }

  /**
   * Checks the links of idle owners. An owner starts to need the file when its link is used, and is dropped when its
   * link is removed.
   */
  async #findUse(options: Abortable): Promise<boolean> {
    const { clock, host } = this.#deps;
    const { directory, owners } = this.state;
    await this.#noteDeletion();
    const mayRemove = this.state.isDeleted || host.isDraining() || !this.#isConfirmed;
    for (const [label, openedAtMs] of owners) {
      const link = { name: this.#name, directory, label, mayRemove };
      const found = (await this.#deps.linkServiceOf(directory)?.checkLink?.(link, options)) ?? 'used';
      if (found === 'used') await this.#save({ idleOwners: this.state.idleOwners.filter((other) => other !== label) });
      const isGone = found === 'removed' || (found === 'missing' && clock.wallMs() - openedAtMs >= LINK_WITHIN_MS);
      if (isGone) this.#deps.onDone(this, label, openedAtMs);
    }
    // Do this last, because it fails permanently if the image was deleted and the cache has lost its descriptors.
    if (!this.#hasBegun && this.#isConfirmed) await this.#begin(options);
    return !this.isIdle;
  }

  #open(): ImageFile {
    const { rawImage, directory } = this.state;
    this.#stop.signal.throwIfAborted();
    if (this.isIdle) return (this.#idleFile ??= openImageFile(this.#deps, rawImage, { isListed: false }));
    // Do not add the record to the catalog again: after a restart, its absence is what shows that the image was
    // deleted.
    this.#imageFile ??= openImageFile(this.#deps, rawImage, { cacheFile: { directory }, isListed: !this.#wasListed });
    return this.#imageFile;
  }

  /** Pins the chunks locally and on the seeders, and directs incoming chunks into the file. Idempotent. */
  async #begin(options: Abortable, owner?: IdleOptions): Promise<void> {
    const { rawImage, base } = this.state;
    this.#seederPins.request({ ...owner, base });
    await this.#pinHere(options);
    await using idle = this.isIdle ? openImageFile(this.#deps, rawImage, { isListed: !this.#wasListed }) : undefined;
    const descriptorOf = await (idle ?? this.#open()).describe(undefined, options);
    if (!idle) await this.#saving.run(() => savePacks(this.#deps, this.state, descriptorOf));
    this.#wasListed = true;
    this.#hasBegun = true;
  }

  /**
   * Pins the file's packs locally. This host must also have the manifest and descriptors, because a seeder that has
   * lost the raw image requests them from here.
   */
  async #pinHere(options: Abortable): Promise<void> {
    const { cache, images } = this.#deps;
    const { rawImage, base } = this.state;
    const isCacheNew = this.#wasListed && !(await cache.pins()).has(this.#pinReason());
    await cache.pin(new Set([...rawImage.manifest.packs, ...(base?.manifest.packs ?? [])]), this.#pinReason());
    await restorePacks(this.#deps, this.state, options);
    if (!isCacheNew && this.#noSourceSinceMs === undefined) return;
    if (!isCacheNew) await this.#noteDeletion();
    if (!images.hasTombstone(rawImage.record)) await listImage(this.#deps, rawImage, options);
  }

  async #fill({ signal }: Abortable): Promise<void> {
    const { record, manifest } = this.state.rawImage;
    const image = asImage(record).ref;
    this.#download ??= this.#deps.downloads.begin({ image, via: 'lazy', totalBytes: dataBytesOf(manifest) });
    if (this.#idleFile) this.#download.follow(this.#idleFile);
    const file = this.#download.follow(this.#open());
    await fillFromBase(this.#deps, file, this.state, { range: rangeOf(manifest.imageBytes), isUrgent: false, signal });
    const onBytes = (): void => {
      this.problem = undefined;
      this.#noSourceSinceMs = undefined;
    };
    await file.fill(undefined, { isBackground: true, onBytes, signal });
  }

  async #copyTo(path: string, options: Abortable): Promise<void> {
    const { rawImage, directory } = this.state;
    await using file = openImageFile(this.#deps, rawImage, { cacheFile: { directory }, isListed: false });
    await this.#deps.fileNames.rename(await file.link(options), path);
  }

  /** Releases the open files and pins that were acquired to fill the file. */
  async #release(): Promise<void> {
    const { cache, images } = this.#deps;
    const { rawImage, base } = this.state;
    const files = [this.#imageFile, this.#idleFile];
    this.#imageFile = undefined;
    this.#idleFile = undefined;
    for (const file of files) await file?.close();
    await this.#noteDeletion();
    await cache.unpin(this.#pinReason());
    this.#seederPins.release();
    const deleted = this.state.isDeleted ? [rawImage] : [];
    if (base && (await this.#isDeleted(base))) deleted.push(base);
    for (const image of deleted) {
      // The pin protected the chunks from deletion. Restore the record, which `forget` needs in order to find them.
      await listImage(this.#deps, image, {});
      await images.forget(image);
    }
  }

  async #noteDeletion(): Promise<void> {
    if (this.state.isDeleted || !this.#wasListed) return;
    if (await this.#isDeleted(this.state.rawImage)) await this.#save({ isDeleted: true });
  }

  /** Whether the image was deleted. Every kind of deletion removes the record from the catalog. */
  async #isDeleted({ record }: RawImage): Promise<boolean> {
    const records = await this.#deps.catalog.findRecords(record.ref);
    return this.#deps.images.hasTombstone(record) || records.length === 0;
  }

  #pinReason(): string {
    return LAZY_PIN_PREFIX + lazyId(this.#name, this.state.directory);
  }

  #save(change: Partial<LazyState>): Promise<void> {
    return this.#saving.run(async () => {
      const next = { ...this.state, ...change };
      await this.#deps.states.save(next);
      this.state = next;
    });
  }

  #pathFor(label: string): string {
    return join(this.state.directory, `${this.#name}.${shortDigest(label)}.link`);
  }
}
