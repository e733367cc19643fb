/**
 * The daemon's set of lazy files, which ties together the modules in `lazy/`:
 *   lazy-socket      receives reads from `quarry fuse`
 *   lazy-file        moves one file through its stages, from idle to delivered
 *   lazy-content     pins, reads and downloads the file's data
 *   lazy-owners      checks the owners' links, and replaces them with the complete file
 *   lazy-state       persists the state across restarts
 */
import { imageOfRawImage } from '@quarry/content';
import { createKeyedSemaphore, createSemaphore, exists, formatBytes, messageOf } from '@quarry/runtime';
import { unlessAborted, within, type Abortable, type AbortOptions, type Lifecycle } from '@quarry/runtime';
import { lazyRawPath } from '../protocol/lazy-protocol.ts';
import { findLazyReaders } from '../protocol/reader-report.ts';
import type { LazyFilesDeps, LazyFilesHost } from './lazy-deps.ts';
import { LazyError } from './lazy-error.ts';
import { LazyFile } from './lazy-file.ts';
import type { LazyFileDeps } from './lazy-file.ts';
import type { RawImage, LazyFiles, LazyFileSummary, LinkService } from './lazy-port.ts';
import { isFullyCached, progressOf } from './lazy-progress.ts';
import { serveLazyReads, type LazySource } from './lazy-socket.ts';
import { createLazyStates, LAZY_PIN_PREFIX, lazyId } from './lazy-state.ts';

export interface OpenLazyFiles extends LazyFiles {
  /** Resumes the downloads of a previous run. Must be called after the link services have been registered. */
  start(): void;
  countIncomplete(): number;
}

const MAX_FILES = 256;
const MAX_OWNERS = 64;
/** Maximum time that `status` waits for the list of instances. */
const INSTANCES_MS = 2000;

/**
 * Resolves once the files from a previous run are readable. Never rejects, because the daemon can serve Nova without
 * them.
 */
export async function openLazyFiles(deps: LazyFilesDeps, lifecycle: Lifecycle): Promise<OpenLazyFiles> {
  const { host, logger, observer } = deps;
  const files = new Map<string, LazyFile>();
  const linkServices = new Map<string, LinkService>();
  const exclusively = createKeyedSemaphore(1);
  const idOf = ({ state }: LazyFile): string => lazyId(state.rawImage.manifest.id, state.directory);
  const incomplete = (): LazyFile[] => [...files.values()].filter(({ isComplete, isIdle }) => !isComplete && !isIdle);
  const drop = async (file: LazyFile, label: string): Promise<void> => {
    if ((await file.drop(label)) > 0) return;
    await file.remove().finally(() => files.delete(idOf(file)));
  };
  /** Identifies the latest `open` call for each file. */
  const lastOpens = new WeakMap<LazyFile, symbol>();
  const cancelOpen = async (id: string, label: string, call: symbol): Promise<void> => {
    const file = files.get(id);
    if (!file || lastOpens.get(file) !== call) return;
    if (file.state.owners.size > 1) return await drop(file, label);
    // Unpin first, because removing the file's names fails if the disk writer is down.
    await file
      .release()
      .then(() => drop(file, label))
      .finally(() => files.delete(id));
  };
  const fileDeps: LazyFileDeps = {
    ...deps,
    states: createLazyStates(deps.directoryOperations),
    linkServiceOf: (directory) => linkServices.get(directory),
    onDone: (file, label, openedAtMs) =>
      void exclusively(idOf(file), async () => {
        if (file.state.owners.get(label) === openedAtMs) await drop(file, label);
      }).catch((error: unknown) => logger.warn('cannot remove a lazy file', { error })),
  };
  const listen = createListener(files, host, lifecycle, (name) => {
    for (const directory of host.directories) {
      const id = lazyId(name, directory);
      if (!files.has(id)) void exclusively(id, () => resumeLate(fileDeps, files, { name, directory }, lifecycle));
    }
  });
  lifecycle.onClose('lazy files', async () => {
    await Promise.all([...files].map(([id, file]) => file.stop().then(() => exclusively(id, async () => {}))));
  });
  const warn = (error: unknown): void => observer.resumeFailed(error);
  try {
    const loading = host.directories.map((directory) => fileDeps.states.load(directory, warn));
    for (const state of (await Promise.all(loading)).flat()) {
      const file = new LazyFile(fileDeps, state);
      if (state.owners.size > 0) files.set(idOf(file), file);
      else await file.remove().catch(warn);
    }
    if (files.size > 0) await listen();
    else if (host.directories.length > 0) await listen().catch(() => {}); // `open` retries and reports the error
  } catch (error) {
    warn(error);
  }
  /**
   * Removes the pins of lazy files that no longer exist. Such pins are left behind if the data directory was not
   * mounted when the files were removed.
   */
  const removeStalePins = async (): Promise<void> => {
    for (const reason of (await deps.cache.pins()).keys().filter((each) => each.startsWith(LAZY_PIN_PREFIX))) {
      const id = reason.slice(LAZY_PIN_PREFIX.length);
      await exclusively(id, async () => files.has(id) || (await deps.cache.unpin(reason)));
    }
  };

  return {
    start() {
      for (const file of files.values()) file.wake();
      removeStalePins().catch((error: unknown) => logger.debug('cannot check for stale lazy file pins', { error }));
    },
    countIncomplete: () => incomplete().length,
    async open(rawImage, { directory, label, timeoutMs, headBytes, signal, idle }) {
      const name = rawImage.manifest.id;
      const id = lazyId(name, directory);
      const options = { signal: signal ? AbortSignal.any([signal, lifecycle.signal]) : lifecycle.signal };
      const call = Symbol(label);
      const add = async (): Promise<void> => {
        const known = files.get(id);
        if (known?.state.isAbandoned && !known.isComplete) requireFullyCached(deps, rawImage);
        if (!known) await checkNoEarlierFile(directory, name);
        const isKnown = known?.state.owners.has(label) === true;
        if (!isKnown) checkLimits(host, files.size + Number(!known), known?.state.owners.size ?? 0);
        const file =
          known ?? new LazyFile(fileDeps, { rawImage, directory, owners: new Map(), idleOwners: [], isDeleted: false });
        files.set(id, file);
        if (isKnown) lastOpens.delete(file);
        else lastOpens.set(file, call);
        try {
          if (file.isIdle && !idle) await checkSpace(deps, directory, [...incomplete(), file]);
          await listen();
          const isKept = await file.add({ label, timeoutMs, idle }, options);
          if (!isKept) requireFullyCached(deps, rawImage);
          if (headBytes) await file.saveHead(headBytes, options);
        } catch (error) {
          if (!isKnown) await drop(file, label).catch(() => {}); // the original error is more informative
          files.get(id)?.wake();
          throw error;
        }
        file.wake();
      };
      await exclusively(id, add, options);
      return { name, cancel: () => exclusively(id, () => cancelOpen(id, label, call)) };
    },
    onComplete: (directory, linkService) => void linkServices.set(directory, linkService),
    findReaders: () => findLazyReaders(host.directories),
    list: (options = {}) =>
      Promise.all(
        [...files.values()]
          .filter(({ isPending }) => isPending)
          .map((file) => describe(deps, file, linkServices.get(file.state.directory), options)),
      ),
  };
}

/** Resumes a file that was missing at startup because its disk was not mounted yet. Never rejects. */
async function resumeLate(
  deps: LazyFileDeps,
  files: Map<string, LazyFile>,
  { name, directory }: { readonly name: string; readonly directory: string },
  { signal }: Abortable,
): Promise<void> {
  const id = lazyId(name, directory);
  if (files.has(id)) return;
  const [state] = await deps.states.load(directory, (error) => deps.observer.resumeFailed(error), name);
  if (!state || state.owners.size === 0 || signal.aborted) return;
  const file = new LazyFile(deps, state);
  files.set(id, file);
  file.wake();
}

/**
 * Opens the socket on demand, so that it exists only on hosts that can have lazy files. A read of an unknown file calls
 * `onUnknown` and fails, and the FUSE server then retries it.
 */
function createListener(
  files: ReadonlyMap<string, LazyFile>,
  host: LazyFilesHost,
  lifecycle: Lifecycle,
  onUnknown: (name: string) => void,
): () => Promise<void> {
  const changing = createSemaphore(1);
  let close: (() => Promise<void>) | undefined;
  lifecycle.onClose('the lazy file socket', () => changing.run(async () => await close?.()));
  const find = (name: string): LazySource | undefined => {
    const file = files.values().find(({ state, isComplete }) => state.rawImage.manifest.id === name && !isComplete);
    if (!file) onUnknown(name);
    return file && { sizeBytes: file.state.rawImage.manifest.imageBytes, read: file.read };
  };
  return () => changing.run(async () => void (close ??= await serveLazyReads(host, find)), lifecycle);
}

function checkLimits(host: LazyFilesHost, fileCount: number, ownerCount: number): void {
  if (host.isDraining())
    throw new LazyError(
      'LAZY_DRAINING',
      'this host is being drained and does not accept new images. Run "quarry undrain" to accept them again',
    );
  if (fileCount <= MAX_FILES && ownerCount < MAX_OWNERS) return;
  const message = `a host can have at most ${MAX_FILES} lazy files, with ${MAX_OWNERS} owners each. Try again later`;
  throw new LazyError('LAZY_NO_SPACE', message, { canRetry: true });
}

/**
 * Refuses to reuse a previously completed file, because an operator may have deleted the base file on finding it
 * corrupt. Nova then receives a whole base file, which the cache verifies against the image.
 */
async function checkNoEarlierFile(directory: string, name: string): Promise<void> {
  if (await exists(lazyRawPath(directory, name)))
    throw new LazyError('LAZY_FILE_EXISTS', 'existing guests are still reading a completed version of this lazy file');
}

/** Checks that all incomplete files fit on the disk together. */
async function checkSpace({ cache, host }: LazyFilesDeps, directory: string, files: readonly LazyFile[]) {
  const freeBytes = await host.findFreeBytes(directory).catch((cause: unknown) => {
    const message = `cannot use the lazy file directory: ${messageOf(cause)}`;
    throw new LazyError('LAZY_DIRECTORY_UNUSABLE', message, { cause, details: { directory } });
  });
  const progress = files.map(({ state }) => progressOf(cache, state.rawImage.manifest));
  const neededBytes = progress.reduce((sum, { doneBytes, totalBytes }) => sum + totalBytes - doneBytes, 0);
  if (neededBytes <= freeBytes) return;
  const message = `lazy files need ${formatBytes(neededBytes)} in ${directory}, but only ${formatBytes(freeBytes)} is available. Free some space, or lower cache.minFree`;
  throw new LazyError('LAZY_NO_SPACE', message, { details: { directory, neededBytes, freeBytes } });
}

/**
 * Requires all chunks to be cached locally. Without a pin on a seeder, deleting the image could remove the missing
 * chunks from all hosts.
 */
function requireFullyCached({ cache }: LazyFilesDeps, { record, manifest }: RawImage): void {
  if (isFullyCached(cache, manifest)) return;
  const message = `no seeder retains ${record.ref} for this host, so a lazy file might never complete`;
  throw new LazyError('LAZY_NO_PEERS', message, { details: { image: record.ref }, canRetry: true });
}

async function describe(
  { cache, images, clock }: LazyFilesDeps,
  { state: { rawImage, directory, owners }, problem, isForged }: LazyFile,
  linkService: LinkService | undefined,
  options: AbortOptions,
): Promise<LazyFileSummary> {
  const file = rawImage.manifest.id;
  const image = imageOfRawImage(rawImage.record.ref) ?? rawImage.record.ref;
  const find = async (label: string, requesting: Abortable): Promise<readonly string[]> =>
    (await linkService?.findInstances?.({ name: file, directory, label }, requesting)) ?? [];
  const findInTime = (label: string) =>
    within(clock, INSTANCES_MS, options.signal, (requesting) =>
      unlessAborted(find(label, requesting), requesting),
    ).catch(() => []); // the list is still useful without the instances
  const instances = [...new Set((await Promise.all([...owners.keys()].map(findInTime))).flat())];
  const progress = progressOf(cache, rawImage.manifest);
  const status = { problem: problem ?? null, ...(isForged && { isForged }) };
  return { file, image, name: images.nameOf(image), directory, ...progress, instances, ...status };
}
