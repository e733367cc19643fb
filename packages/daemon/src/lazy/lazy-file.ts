/**
 * The life of one lazy file. Each round looks at the directory and does what is missing: the complete file, then the
 * owners' links, then the removal. So a round after a crash or an error is like any other.
 */
import { link, rename, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { lazyInfoPath, lazyRawPath } from '@quarry/files/protocol';
import type { LazyFileInfo } from '@quarry/files/protocol';
import { createSemaphore, messageOf, syncDirectory } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import { exists, replaceFile } from '../common/state-file.ts';
import type { ImageLifecycle } from '../images/image-lifecycle.ts';
import { createLazyDownload } from './lazy-download.ts';
import type { LazyDownload, LazyDownloadDeps } from './lazy-download.ts';
import type { LinkService } from './lazy-port.ts';
import { shortDigest } from './lazy-state.ts';
import type { LazyState, LazyStates } from './lazy-state.ts';
import type { ViewReader } from './view-reader.ts';

export interface LazyFileDeps extends LazyDownloadDeps {
  readonly states: LazyStates;
  readonly images: Pick<ImageLifecycle, 'forget'>;
  readonly linkServiceOf: (directory: string) => LinkService | undefined;
  readonly isDraining: () => boolean;
  /** Called when the owner needs the file no more. */
  readonly onDone: (file: LazyFile, label: string, openedAtMs: number) => void;
}

/** An owner may still be making its link for this time after `open`. */
const LINK_WITHIN_MS = 600_000;
const MIN_PAUSE_MS = 500;
const MAX_PAUSE_MS = 8000;
/** A program that has just followed the old link still finds the file. */
const LINGER_MS = 2000;

/** The caller runs `add`, `drop` and `remove` one at a time. */
export class LazyFile {
  readonly read: ViewReader;
  state: LazyState;
  isComplete = false;
  /** The error of the last round. */
  problem: string | undefined;
  readonly #deps: LazyFileDeps;
  readonly #download: LazyDownload;
  readonly #stop = new AbortController();
  readonly #saving = createSemaphore(1);
  readonly #name: string;
  /** Owners that are being dropped, as in `LazyState.owners`. A new hard link for them would never be removed. */
  readonly #done = new Map<string, number>();
  #waking = new AbortController();
  #running: Promise<void> | undefined;

  constructor(deps: LazyFileDeps, state: LazyState) {
    [this.#deps, this.state, this.#name] = [deps, state, state.view.manifest.id];
    this.#download = createLazyDownload(deps, state, { isNew: state.owners.size === 0, signal: this.#stop.signal });
    this.read = this.#download.read;
  }

  /** Resolves to whether a seeder keeps the view. Afterwards the owner survives a crash. */
  async add(label: string, timeoutMs: number, options: Abortable): Promise<boolean> {
    const { view, directory } = this.state;
    // The state comes first, so that a crash leaves no pin and no file that the next start does not know.
    await this.#save({ owners: new Map(this.state.owners).set(label, this.#deps.clock.wallMs()) });
    const info: LazyFileInfo = { bytes: view.manifest.imageBytes, timeoutMs };
    const writing = replaceFile(lazyInfoPath(directory, this.#name), JSON.stringify(info), { mode: 0o644 });
    const beginning = this.isComplete || this.#download.begin(options).then((ref) => ref.isKept(options));
    await Promise.allSettled([writing, beginning]);
    await writing;
    return await beginning;
  }

  /** Resolves to the number of owners that remain. */
  async drop(label: string): Promise<number> {
    const owners = new Map(this.state.owners);
    if (owners.delete(label)) await this.#save({ owners });
    await rm(this.#pathFor(label), { force: true });
    this.#done.delete(label);
    return owners.size;
  }

  /** Starts the rounds, or the next one. */
  wake(): void {
    this.#waking.abort();
    this.#running ??= this.#run().catch(() => {}); // rejects when it is stopped
  }

  async stop(): Promise<void> {
    this.#stop.abort(new Error('the lazy file is closed'));
    await this.#running;
  }

  async remove(): Promise<void> {
    const { directory } = this.state;
    await this.stop();
    await rm(lazyInfoPath(directory, this.#name), { force: true });
    // In the directory of a link service, `quarry files` removes it after its last reader.
    if (!this.#deps.linkServiceOf(directory)) await rm(lazyRawPath(directory, this.#name), { force: true });
    await this.#release();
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
          logger.warn('cannot finish a lazy file. Quarry keeps trying', { image: this.state.view.record.ref, error });
        this.problem = messageOf(error);
      }
      const waking = { signal: AbortSignal.any([signal, this.#waking.signal]) };
      await clock.sleep(pauseMs, waking).catch(() => signal.throwIfAborted());
      if (waking.signal.aborted) pauseMs = MIN_PAUSE_MS / 2;
    }
  }

  async #round(options: Abortable): Promise<void> {
    const { clock, logger } = this.#deps;
    const { view, directory } = this.state;
    const raw = lazyRawPath(directory, this.#name);
    const wasComplete = this.isComplete;
    this.isComplete = await exists(raw);
    if (!this.isComplete) {
      await this.#noteDeletion(); // `begin` writes the record again
      await this.#download.begin(options);
      await this.#forgetIfDeleted();
      await rename(await this.#download.complete(() => this.#isPrioritised()), raw);
      await syncDirectory(directory);
      this.isComplete = true;
      logger.info('a lazy file is complete', { image: view.record.ref, directory });
    }
    const linkService = this.#deps.linkServiceOf(directory);
    const replacing = async ([label, openedAtMs]: readonly [string, number]): Promise<void> => {
      if (this.#done.get(label) === openedAtMs) return this.#deps.onDone(this, label, openedAtMs);
      const path = this.#pathFor(label);
      // Linux refuses the link if libvirt has changed the file's owner. The store then makes a copy.
      const copy = async () => rename((await this.#deps.rawFiles.complete(view, { directory, ...options })).path, path);
      if (!(await exists(path))) await link(raw, path).catch(copy);
      const isReplaced = await linkService?.replaceLink({ name: this.#name, directory, label, path }, options);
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
    for (const result of results) if (result.status === 'rejected') throw result.reason;
  }

  async #release(): Promise<void> {
    await this.#download.release();
    await this.#forgetIfDeleted();
  }

  async #forgetIfDeleted(): Promise<void> {
    const { ref, manifest } = this.state.view.record;
    if (this.state.isDeleted) await this.#deps.images.forget(ref, 'deleted', (record) => record.manifest === manifest);
  }

  async #isPrioritised(): Promise<boolean> {
    this.problem = undefined;
    await this.#noteDeletion();
    return this.state.isDeleted || this.#deps.isDraining();
  }

  /** Each kind of deletion removes the record. The pins keep the chunks. */
  async #noteDeletion(): Promise<void> {
    const { record } = this.state.view;
    if (this.state.isDeleted) return;
    const records = await this.#deps.catalog.findRecords(record.ref);
    if (this.#deps.swarm.hasTombstone(record) || records.length === 0) await this.#save({ isDeleted: true });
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
