/**
 * Builds raw images that cannot reuse the chunks of their source image, either by running qemu-img or by rechunking a
 * raw file at different boundaries.
 */
import { mkdir, mkdtemp, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { rawImageRef, imageRef } from '@quarry/content';
import type { Manifest, Origin } from '@quarry/content';
import { dataBytesOf, ingestImage, openSparse, writeCachedImage } from '@quarry/image';
import type { Compute, IngestDeps } from '@quarry/image';
import type { Abortable, Random } from '@quarry/runtime';
import { convertFile } from './convert-file.ts';
import { requireQemuImg } from './qemu-img.ts';
import type { SetQemuImgWarning } from './qemu-img.ts';
import type { RawImageSource } from './share-chunks.ts';

export interface ConvertRawImageDeps extends IngestDeps {
  readonly compute: Compute;
  readonly random: Random;
  readonly setQemuImgWarning: SetQemuImgWarning;
  /** Absolute path for temporary files. Each running conversion has its own subdirectory. */
  readonly directory: string;
  readonly openDirectory: (directory: string) => Origin;
}

/** The additional space that a conversion needs for temporary files and in the cache. */
export interface NeededSpace {
  readonly temporaryBytes: number;
  readonly cachedBytes: number;
}

export interface ConvertOptions extends Abortable {
  /** The image format detected by `inspectImage`. */
  readonly format: string;
  /** Whether to run qemu-img at a lower CPU priority. */
  readonly isNice: boolean;
  /** Reserves space, replacing any earlier reservation. Rejects with SEEDER_NO_SPACE. */
  readonly reserve: (space: NeededSpace) => Promise<void>;
}

const RAW_NAME = imageRef('rawImage');

/**
 * Converts an image and publishes the resulting raw image.
 * @throws SeederError SEEDER_IMAGE_REFUSED, SEEDER_NO_SPACE, SEEDER_NO_QEMU_IMG; ImageError; the signal's reason
 */
export async function convertRawImage(
  deps: ConvertRawImageDeps,
  source: RawImageSource,
  options: ConvertOptions,
): Promise<Manifest> {
  const { cache, manifest } = source;
  const { format, isNice, reserve, signal } = options;
  if (format !== 'raw') await requireQemuImg(deps.setQemuImgWarning, { signal, isNice });
  const sourceBytes = dataBytesOf(manifest);
  await reserve({ temporaryBytes: sourceBytes, cachedBytes: format === 'raw' ? sourceBytes : 1 });
  await mkdir(deps.directory, { mode: 0o700, recursive: true });
  const directory = await mkdtemp(join(deps.directory, 'raw-image-'));
  try {
    const path = join(directory, 'image');
    const rawPath = join(directory, RAW_NAME);
    await writeCachedImage({ ...deps, cache }, manifest, format === 'raw' ? rawPath : path, {
      signal,
      isDurable: false,
    });
    if (format !== 'raw') {
      await convertFile({ path, format }, rawPath, {
        sourceBytes,
        reserve: (dataBytes) => reserve({ temporaryBytes: dataBytes, cachedBytes: dataBytes }),
        clock: deps.clock,
        signal,
        isNice,
      });
      await rm(path);
    }
    return await ingestRaw(deps, source, directory, { signal });
  } finally {
    await rm(directory, { recursive: true, force: true });
  }
}

async function ingestRaw(
  deps: ConvertRawImageDeps,
  { key, manifest }: RawImageSource,
  directory: string,
  { signal }: Abortable,
): Promise<Manifest> {
  const files = deps.openDirectory(directory);
  try {
    const raw = await files.describe(RAW_NAME, { signal });
    const pool = deps.compute.blocks.openPool();
    const rawImage = {
      ref: rawImageRef(key.ref),
      rawImageOf: key,
      dedupScope: manifest.dedupScope,
      imageBytes: raw.imageBytes,
      pool,
    };
    const source = { ...rawImage, ...(await openSparse(files, raw, { signal, pool })) };
    return (await ingestImage(deps, source, { signal, discardOnFailure: true })).manifest;
  } finally {
    await files.close();
  }
}
