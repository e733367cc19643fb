/**
 * The lifecycle of one lazy file, as a reconciliation loop. Each round inspects the directory and takes the next step
 * that is missing, so recovering from a crash or an error is the same as any other round.
 *
 *   idle ──a link is used──▶ filling ──all chunks arrived──▶ complete ──links replaced──▶ delivered
 *
 * The file is removed, in any stage, when its last owner is dropped.
 */
import { findFormats } from '@quarry/content';
import { isTrusted } from '@quarry/download';
import type { ImageRange } from '@quarry/image';
import { backoffMs, codesOf, exists, messageOf, syncDirectory, type Abortable } from '@quarry/runtime';
import { lazyHeadPath, lazyInfoPath, lazyPacksPath, lazyRawPath } from '../protocol/lazy-protocol.ts';
import type { LazyFileInfo } from '../protocol/lazy-protocol.ts';
import { confirmRawImage } from './confirm-raw-image.ts';
import { findHoles } from './find-holes.ts';
import { LazyContent } from './lazy-content.ts';
import { LazyOwners, type LazyOwnersDeps } from './lazy-owners.ts';
import type { IdleOptions } from './lazy-port.ts';
import type { LazyState, LazyStates } from './lazy-state.ts';
import { SavedLazyState } from './saved-lazy-state.ts';

export interface LazyFileDeps extends LazyOwnersDeps {
  readonly states: LazyStates;
  /** Called when an owner no longer needs the file. */
  readonly onDone: (file: LazyFile, label: string, openedAtMs: number) => void;
}

interface NewOwner {
  readonly label: string;
  readonly timeoutMs: number;
  readonly idle: IdleOptions | undefined;
}

/**
 * - `incomplete`: reads come from the cache and the cluster. The file is idle or filling, depending on its owners.
 * - `complete`: `NAME.raw` exists, but the owners' links have not all been processed.
 * - `delivered`: the last attempt to replace the links succeeded for every owner.
 */
type Stage = 'incomplete' | 'complete' | 'delivered';

/**
 * - `trusted`: a seeder of this cluster has signed the content.
 * - `unconfirmed`: only a previous cluster key has signed it. See `confirm-raw-image.ts`.
 * - `forged`: a seeder of this cluster has signed different content for the same image.
 * - `reconfirmed`: the content was confirmed after it had been found forged. Reads resume, but the warning remains.
 */
type Trust = 'trusted' | 'unconfirmed' | 'forged' | 'reconfirmed';

const MIN_PAUSE_MS = 500;
const MAX_PAUSE_MS = 8000;
/**
 * The links are removed once a missing chunk has been unavailable from all hosts for this long. This is longer than a
 * controller reboot.
 */
const ABANDON_MS = 15 * 60_000;
const NO_SOURCE = new Set(['SWARM_NO_SOURCE', 'IMAGE_UNKNOWN_LAYOUT', 'SWARM_NOT_SIGNED', 'LAZY_NO_PEERS']);

/** The caller must not run `add`, `drop` and `remove` concurrently. */
export class LazyFile {
  /** The error of the last round. */
  problem: string | undefined;
  readonly #deps: LazyFileDeps;
  readonly #saved: SavedLazyState;
  readonly #content: LazyContent;
  readonly #owners: LazyOwners;
  readonly #stop = new AbortController();
  #stage: Stage = 'incomplete';
  #trust: Trust;
  /** Whether `add` is running. If so, `NAME.json` may be missing only because it has not been written yet. */
  #isAdding = false;
  #waking = new AbortController();
  #running: Promise<void> | undefined;

  constructor(deps: LazyFileDeps, state: LazyState) {
    this.#deps = deps;
    this.#saved = new SavedLazyState(deps.states, state);
    this.#content = new LazyContent(deps, this.#saved, this.#stop.signal);
    this.#owners = new LazyOwners(deps, this.#saved, (label, openedAtMs) => deps.onDone(this, label, openedAtMs));
    this.#trust = isTrusted(deps.trust, state.rawImage.record) ? 'trusted' : 'unconfirmed';
  }

  get state(): LazyState {
    return this.#saved.current;
  }

  /** Whether no owner needs the complete file. */
  get isIdle(): boolean {
    return this.#saved.isIdle;
  }

  get isComplete(): boolean {
    return this.#stage !== 'incomplete';
  }

  /** Whether an owner is waiting for chunks, or for the complete file to replace its link. */
  get isPending(): boolean {
    return !this.isIdle && this.#stage !== 'delivered';
  }

  get isForged(): boolean {
    return this.#trust === 'forged' || this.#trust === 'reconfirmed';
  }

  /** Reads are served only while this is true. */
  get #isConfirmed(): boolean {
    return this.#trust === 'trusted' || this.#trust === 'reconfirmed';
  }

  /** Resolves to the verified bytes of a short range. Rejects as `ImageFile.read`, and once the file is complete. */
  readonly read = async (range: ImageRange, options: Abortable): Promise<Uint8Array> => {
    if (this.isComplete) throw new Error('the lazy file is already complete');
    if (!this.#isConfirmed) throw new Error('the lazy file is signed only by a previous cluster key');
    return await this.#content.read(range, options);
  };

  /** Adds an owner durably. Resolves to whether the chunks will survive a deletion of the image. */
  async add({ label, timeoutMs, idle }: NewOwner, options: Abortable): Promise<boolean> {
    const { rawImage, directory, owners } = this.state;
    const others = this.state.idleOwners.filter((other) => other !== label);
    const idleOwners = idle ? [...others, label] : others;
    const { copy, base } = idle ?? this.state;
    const isKept = async (): Promise<boolean> =>
      this.isComplete || (await this.#content.isKept({ ...idle, base }, options));
    // Check the seeder pin first, so that an owner that is then refused does not trigger the download of a file that no
    // other owner needs yet.
    if (owners.size > 0 && !(await isKept())) return false;
    this.#isAdding = true;
    try {
      // Save the state first, so that a crash leaves no pin or file that the next start does not know about.
      const openedAtMs = this.#deps.clock.wallMs();
      await this.#saved.update({ owners: new Map(owners).set(label, openedAtMs), idleOwners, copy, base });
      const { manifest } = rawImage;
      const info: LazyFileInfo = { bytes: manifest.imageBytes, timeoutMs, holes: findHoles(manifest) };
      const infoPath = lazyInfoPath(directory, this.#saved.name);
      const announcing = this.#deps.directoryOperations.replace(infoPath, Buffer.from(JSON.stringify(info)));
      const pinning = this.isComplete || this.#content.pin(options, idle).then(isKept);
      await Promise.allSettled([announcing, pinning]);
      await announcing;
      return await pinning;
    } finally {
      this.#isAdding = false;
    }
  }

  /** See `OpenOptions.headBytes`. */
  async saveHead(headBytes: number, options: Abortable): Promise<void> {
    const { rawImage, directory } = this.state;
    const path = lazyHeadPath(directory, this.#saved.name);
    if ((await exists(path)) || this.isComplete) return;
    const head = await this.read({ from: 0, to: Math.min(headBytes, rawImage.manifest.imageBytes) }, options);
    const [format] = findFormats(Buffer.from(head));
    // `quarry fuse` would fail reads of such a file with an I/O error.
    if (format !== undefined) throw new Error(`its disk starts with an image header (${format})`);
    await this.#deps.directoryOperations.replace(path, head);
  }

  /** Resolves to the number of remaining owners. */
  drop(label: string): Promise<number> {
    return this.#owners.drop(label);
  }

  /** Starts the loop, or triggers its next round. */
  wake(): void {
    this.#waking.abort();
    this.#running ??= this.#run().catch(() => {}); // rejects only when it is stopped
  }

  async stop(): Promise<void> {
    this.#stop.abort(new Error('the lazy file is closed'));
    await this.#running;
    await this.#content.close(this.problem ?? 'the lazy file was closed');
  }

  /** Stops the file for good and unpins its chunks. */
  async release(): Promise<void> {
    await this.stop();
    await this.#content.release();
  }

  /**
   * Removes the lazy file and its state. The complete file is left for `quarry fuse` to remove after its last reader
   * has closed it.
   */
  async remove(): Promise<void> {
    const { directoryOperations, states } = this.#deps;
    await this.release();
    for (const pathOf of [lazyInfoPath, lazyHeadPath, lazyPacksPath])
      await directoryOperations.remove(pathOf(this.state.directory, this.#saved.name));
    await states.remove(this.state);
  }

  async #run(): Promise<void> {
    const { signal } = this.#stop;
    for (let pauses = 0; ;) {
      this.#waking = new AbortController();
      try {
        await this.#round({ signal });
        this.problem = undefined;
      } catch (error) {
        signal.throwIfAborted();
        await this.#handleFailure(error, { signal });
      }
      const waking = { signal: AbortSignal.any([signal, this.#waking.signal]) };
      const pauseMs = backoffMs(pauses, MIN_PAUSE_MS, MAX_PAUSE_MS);
      await this.#deps.clock.sleep(pauseMs, waking).catch(() => signal.throwIfAborted());
      pauses = waking.signal.aborted ? 0 : pauses + 1;
    }
  }

  async #round(options: Abortable): Promise<void> {
    if (!this.#isAdding && (await this.#owners.dropUnannounced(options))) return;
    // Release the pins in the round in which the file becomes complete, and again after an error, which may have
    // interrupted the release.
    const wasComplete = this.isComplete;
    if (!(await exists(lazyRawPath(this.state.directory, this.#saved.name)))) {
      this.#stage = 'incomplete';
      if (this.isIdle) await this.#checkIdle(options);
      if (this.isIdle) return;
      await this.#fill(options);
    }
    if (this.#stage === 'incomplete') this.#stage = 'complete';
    await this.#deliver(!wasComplete || this.problem !== undefined, options);
  }

  /**
   * Runs a round while no owner needs the complete file. Nothing is downloaded, but the chunks stay pinned in case an
   * instance starts to use the file.
   */
  async #checkIdle(options: Abortable): Promise<void> {
    await this.#content.noteDeletion();
    const mayRemove = this.state.isDeleted || this.#deps.host.isDraining() || !this.#isConfirmed;
    await this.#owners.checkIdleLinks(mayRemove, options);
    // Pin last, because pinning always fails if the image is deleted and the cache has lost its descriptors.
    if (!this.#content.isPinned && this.#isConfirmed) await this.#content.pin(options);
  }

  async #fill(options: Abortable): Promise<void> {
    const { directoryOperations, logger } = this.#deps;
    const { rawImage, directory } = this.state;
    if (!this.#isConfirmed) await this.#confirm(options);
    await this.#content.pin(options);
    const filled = await this.#content.fill(() => void (this.problem = undefined), options);
    await directoryOperations.rename(filled, lazyRawPath(directory, this.#saved.name));
    await syncDirectory(directory);
    logger.info('lazy file is complete', { image: rawImage.record.ref, directory });
  }

  async #confirm(options: Abortable): Promise<void> {
    await this.#saved.update(await confirmRawImage(this.#deps, this.state, options));
    this.#content.resetSeederPins();
    this.#trust = this.isForged ? 'reconfirmed' : 'trusted';
  }

  /** Gives each owner the complete file. One failure does not prevent the other replacements. */
  async #deliver(shouldRelease: boolean, options: Abortable): Promise<void> {
    this.#content.finishDownload();
    const releasing = shouldRelease ? [this.#content.release()] : [];
    const results = await Promise.allSettled([...releasing, ...this.#owners.replaceLinks(options)]);
    const failure = results.find((result) => result.status === 'rejected');
    this.#stage = failure ? 'complete' : 'delivered';
    if (failure) throw failure.reason;
  }

  async #handleFailure(error: unknown, options: Abortable): Promise<void> {
    const { logger } = this.#deps;
    if (this.problem === undefined)
      logger.warn('cannot complete a lazy file; will keep retrying', { image: this.state.rawImage.record.ref, error });
    this.problem = messageOf(error);
    await this.#recover(codesOf(error), options).catch((cause: unknown) =>
      logger.warn('cannot recover a lazy file after an error', { error: cause }),
    );
  }

  /** Handles the errors that another round would only repeat. */
  async #recover(codes: readonly string[], options: Abortable): Promise<void> {
    if (codes.includes('EACCES')) await this.#deps.linkServiceOf(this.state.directory)?.restoreAccess?.(options);
    if (codes.some((code) => NO_SOURCE.has(code))) {
      const noSourceMs = this.#content.noteNoSource();
      if (noSourceMs >= ABANDON_MS && !this.isComplete) await this.#owners.abandonIncomplete(options);
    }
    if (codes.includes('LAZY_UNTRUSTED')) {
      this.#trust = 'forged';
      await this.#owners.abandonForged(options);
    }
  }
}
