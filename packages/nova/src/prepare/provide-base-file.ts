import { basename } from 'node:path';
import { publicScope, receivedOf } from '@quarry/content';
import type { FoundManifest } from '@quarry/download';
import type { RunningDownload } from '@quarry/download/history';
import type { IdleOptions } from '@quarry/files';
import { novaLazyDirectory } from '@quarry/files/protocol';
import type { GlanceImage, GlanceOrigin } from '@quarry/gateway';
import { dataBytesOf } from '@quarry/image';
import { errorCode, messageOf, unlessAborted, within, type Abortable } from '@quarry/runtime';
import type { BaseFile } from '../writer/disk-writer.ts';
import { openGlanceFallback } from './glance-fallback.ts';
import type { PreparerDeps } from './preparer-deps.ts';
import { downloadBaseFile, type WholeFileOptions } from './whole-base-file.ts';

/**
 * How much of a lazy file to fetch before Nova sees it. nova-compute inspects the first 256 KiB of a base file on its
 * only thread, so that read must never block, and the kernel reads ahead by up to another 256 KiB.
 */
export const HEAD_BYTES: number = 512 * 1024;

export interface WantedFile extends Pick<WholeFileOptions, 'prefill'> {
  readonly image: GlanceImage;
  /** See `GlanceFile.origin`. Not used together with `download`, because the caller then chooses the sources. */
  readonly origin?: GlanceOrigin | undefined;
  readonly rawImage: FoundManifest;
  /** Why the file cannot be lazy, or undefined if it can. */
  readonly lazyObstacle: string | undefined;
  /** Set if no guest is expected to read the file, as with a snapshot's base file. */
  readonly idle?: IdleOptions;
  /**
   * The history entry to which a whole file's transfer is attributed. By default the file has its own entry, as a
   * lazy file does.
   */
  readonly download?: RunningDownload;
  /** Whether the disk writer may have linked the file into `_base`, even if `place` has failed. Default: true. */
  readonly mayBeLinked?: (() => boolean) | undefined;
}

export interface ProvidedFile<T> {
  /** The result of `place`. */
  readonly placed: T;
  readonly isLazy: boolean;
  readonly fetchedBytes: number;
}

/**
 * Creates the base file of an image and calls `place` to hand it to the disk writer. The file is lazy if that is
 * requested and possible, and whole otherwise. If `place` fails before the file can have been linked, its chunks
 * become evictable at once, because Nova needs the space for its own download.
 * @throws the same errors as `downloadBaseFile` and `place`
 */
export async function provideBaseFile<T>(
  deps: PreparerDeps,
  wanted: WantedFile,
  place: (file: BaseFile) => Promise<T>,
  { signal }: Abortable,
): Promise<ProvidedFile<T>> {
  const { image, origin, rawImage, idle } = wanted;
  const lazy = deps.settings.isLazy || idle ? await placeLazyFile(deps, wanted, place, { signal }) : undefined;
  if (lazy) return lazy;
  if (wanted.download) return await placeWholeFile(deps, wanted, place, { download: wanted.download, signal });
  const start = { image: image.ref, via: 'base', totalBytes: dataBytesOf(rawImage.manifest), signal } as const;
  return await deps.downloads.run(start, async (download) => {
    // Many hosts may need a public image at the same time, so they wait for a seeder instead of each reading from the
    // Glance store. The exception is the base image of an unshelve (no `origin`) while the seeders are offline.
    if (image.dedupScope === publicScope && (origin || deps.hasSeeder(image.ref)))
      return await placeWholeFile(deps, wanted, place, { download, signal });
    await using fallback = openGlanceFallback(deps, { image, origin }, { signal });
    download.follow(fallback);
    return await placeWholeFile({ ...deps, swarm: fallback.swarm }, wanted, place, { download, signal });
  });
}

async function placeWholeFile<T>(
  deps: PreparerDeps,
  { image, rawImage, prefill }: WantedFile,
  place: (file: BaseFile) => Promise<T>,
  { download, signal }: Abortable & { readonly download: RunningDownload },
): Promise<ProvidedFile<T>> {
  const directory = novaLazyDirectory(deps.settings.instancesPath);
  const path = await downloadBaseFile(deps, rawImage, { directory, prefill, follow: download.follow, signal });
  try {
    const rawBytes = rawImage.manifest.imageBytes;
    const placed = await place({ image: image.ref, rawBytes, name: basename(path), isLazy: false });
    return { placed, isLazy: false, fetchedBytes: receivedOf(download.bytes().bytesBySource) };
  } catch (error) {
    await deps.directoryOperations.remove(path).catch(() => {}); // the cache removes unclaimed files
    throw error;
  }
}

/** Logs the reason and returns undefined if the base file must be whole. */
async function placeLazyFile<T>(
  { lazyFiles, clock, logger, settings, planMs }: PreparerDeps,
  { image: { ref: image }, rawImage, lazyObstacle, idle, mayBeLinked = () => true }: WantedFile,
  place: (file: BaseFile) => Promise<T>,
  { signal }: Abortable,
): Promise<ProvidedFile<T> | undefined> {
  const decline = (reason: unknown): undefined => {
    signal.throwIfAborted();
    logger.info('using a whole base file instead of a lazy one', { image, why: messageOf(reason) });
    return undefined;
  };
  if (lazyObstacle !== undefined) return decline(lazyObstacle);
  const owner = { directory: novaLazyDirectory(settings.instancesPath), label: image };
  const opened = await lazyFiles
    .open(rawImage, { ...owner, timeoutMs: settings.readTimeoutMs, headBytes: HEAD_BYTES, idle, signal })
    .catch(decline);
  if (!opened) return undefined;
  try {
    const placed = await place({ image, rawBytes: rawImage.manifest.imageBytes, name: opened.name, isLazy: true });
    return { placed, isLazy: true, fetchedBytes: 0 };
  } catch (error) {
    const isUnreadable = errorCode(error) === 'WRITER_NO_LAZY_FILE';
    if (!isUnreadable && mayBeLinked()) throw error;
    const cancelling = opened
      .cancel()
      .catch((cause: unknown) => logger.warn('cannot remove an unused lazy file', { image, error: cause }));
    // A hung cache or disk writer must not delay Nova's download for long. The removal continues after the timeout.
    await within(clock, planMs, signal, (options) => unlessAborted(cancelling, options)).catch(() => {});
    if (isUnreadable) return decline(error);
    throw error;
  }
}
