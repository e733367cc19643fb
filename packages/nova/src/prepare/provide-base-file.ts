import { rm, utimes } from 'node:fs/promises';
import { basename } from 'node:path';
import type { BytesBySource, ImageRef } from '@quarry/content';
import type { FoundManifest } from '@quarry/download';
import type { IdleOptions } from '@quarry/files';
import { novaLazyDirectory } from '@quarry/files/protocol';
import { errorCode, messageOf, type Abortable } from '@quarry/runtime';
import type { BaseFile } from '../placer/placer.ts';
import type { PreparerDeps } from './preparer-deps.ts';
import { downloadBaseFile, type WholeFileOptions } from './whole-base-file.ts';

export interface WantedFile extends Pick<WholeFileOptions, 'prefill'> {
  readonly image: ImageRef;
  readonly view: FoundManifest;
  /** Why the file cannot be lazy. */
  readonly lazyObstacle: string | undefined;
  /** Set if no guest is expected to read the file. */
  readonly idle?: IdleOptions;
}

export interface ProvidedFile {
  readonly isLazy: boolean;
  readonly bytesBySource: BytesBySource;
}

/**
 * Makes the base file of an image: a lazy one if that is wanted and possible, else a whole one. `place` gives it to the
 * placer. A lazy file ends by itself if no link to it appears.
 * @throws as `downloadBaseFile` and `place`
 */
export async function provideBaseFile(
  deps: PreparerDeps,
  wanted: WantedFile,
  place: (file: BaseFile) => Promise<unknown>,
  { signal }: Abortable,
): Promise<ProvidedFile> {
  const { clock, settings } = deps;
  const { image, view, idle, prefill } = wanted;
  const directory = novaLazyDirectory(settings.instancesPath);
  const file = { image, rawBytes: view.manifest.imageBytes };
  if (settings.isLazy || idle) {
    const isPlaced = await placeLazyFile(deps, wanted, (name) => place({ ...file, name, isLazy: true }), { signal });
    if (isPlaced) return { isLazy: true, bytesBySource: { local: 0, peer: 0, seeder: 0, origin: 0 } };
  }
  const { path, bytesBySource } = await downloadBaseFile(deps, view, { directory, prefill, signal });
  try {
    // The store may have had the file for days, and Nova deletes unused base files by their age.
    const now = new Date(clock.wallMs());
    await utimes(path, now, now);
    await place({ ...file, name: basename(path), isLazy: false });
  } finally {
    await rm(path, { force: true });
  }
  return { isLazy: false, bytesBySource };
}

/** Resolves to false, and logs why, if the file must be whole. */
async function placeLazyFile(
  { lazyFiles, logger, settings }: PreparerDeps,
  { image, view, lazyObstacle, idle }: WantedFile,
  place: (name: string) => Promise<unknown>,
  { signal }: Abortable,
): Promise<boolean> {
  const decline = (reason: unknown): false => {
    signal.throwIfAborted();
    logger.info('the base file is whole instead of lazy', { image, why: messageOf(reason) });
    return false;
  };
  if (lazyObstacle !== undefined) return decline(lazyObstacle);
  const owner = { directory: novaLazyDirectory(settings.instancesPath), label: image };
  const opened = await lazyFiles
    .open(view, { ...owner, timeoutMs: settings.readTimeoutMs, idle, signal })
    .catch(decline);
  if (!opened) return false;
  try {
    await place(opened.name);
    return true;
  } catch (error) {
    if (errorCode(error) === 'PLACER_NO_LAZY_FILE') return decline(error);
    throw error;
  }
}
