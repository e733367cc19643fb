/**
 * Implements `quarry doctor --verify`, which compares each file in Nova's image cache with the image that the file is
 * named after.
 */
import { open, stat, type FileHandle } from 'node:fs/promises';
import { dirname } from 'node:path';
import { isGlanceId } from '@quarry/content';
import type { ImageKey, ImageRef, PackDescriptor } from '@quarry/content';
import { getDescriptors } from '@quarry/download';
import type { FoundManifest, ImageFileDeps } from '@quarry/download';
import { lazyRawPath } from '@quarry/files/protocol';
import { createImageHasher, type Compute } from '@quarry/image';
import { messageOf, type Abortable } from '@quarry/runtime';
import {
  baseFilesOf,
  exists,
  ignoreMissing,
  lazyNameAt,
  listBaseFiles,
  ownDirectoryIn,
} from '../writer/instance-files.ts';
import { compareDisks, digestsOfRawImage } from '../prepare/compare-disks.ts';
import { digestFile } from '../prepare/digest-file.ts';
import type { BaseFileVerdict } from './base-file-findings.ts';

/** The forms of an image that a seeder of this cluster has signed: Glance's file and the raw image. */
export interface SignedForms {
  readonly key: ImageKey;
  /** Undefined if the seeder has not created a raw image. */
  readonly rawImage: FoundManifest | undefined;
}

interface VerifyDeps extends Pick<ImageFileDeps, 'cache' | 'swarm' | 'clock' | 'random'> {
  readonly compute: Compute;
  /** Rejects with the reason if this host cannot obtain a signed image record. */
  readonly findSigned: (image: ImageRef, options: Abortable) => Promise<SignedForms>;
}

interface VerifyOptions extends Abortable {
  /**
   * The images known to this host. A base file's name is only a hash of the image ID, so the ID cannot be derived from
   * it.
   */
  readonly images: readonly ImageRef[];
  /** Reports the read position in the current file. */
  readonly onProgress: (progress: { image: ImageRef; doneBytes: number; totalBytes: number }) => void;
}

interface ReadOptions extends Abortable {
  readonly onPosition: (offset: number) => void;
}

const READ_BYTES = 2 ** 20;
/** How long to search peers for a pack descriptor. */
const SEARCH_MS = 5000;

/**
 * Verifies the base files one at a time, without modifying them. Rejects with the signal's reason, or if the directory
 * cannot be listed.
 */
export async function verifyBaseFiles(
  deps: VerifyDeps,
  baseDirectory: string,
  options: VerifyOptions,
): Promise<BaseFileVerdict[]> {
  const ids = options.images.filter((image) => isGlanceId(image) && image === image.toLowerCase());
  const imageAt = new Map(ids.map((image) => [baseFilesOf({ baseDirectory }, image).base, image]));
  const verdicts: BaseFileVerdict[] = [];
  for (const { base: path } of (await listBaseFiles(baseDirectory).catch(ignoreMissing)) ?? []) {
    if (!(await exists(path))) continue;
    const image = imageAt.get(path);
    try {
      if (!image)
        throw new Error(
          'this host does not know which image it belongs to, and no seeder has signed it as a public image',
        );
      verdicts.push({
        path,
        image,
        result: (await matchesSignedImage(deps, path, image, options)) ? 'right' : 'wrong',
      });
    } catch (error) {
      options.signal.throwIfAborted();
      verdicts.push({ path, image, result: 'unchecked', reason: messageOf(error) });
    }
  }
  options.signal.throwIfAborted();
  return verdicts;
}

/** Resolves to whether the base file matches the signed image. Rejects with the reason if they cannot be compared. */
async function matchesSignedImage(
  deps: VerifyDeps,
  base: string,
  image: ImageRef,
  options: VerifyOptions,
): Promise<boolean> {
  const { signal, onProgress } = options;
  const { key, rawImage } = await deps.findSigned(image, { signal });
  const lazyName = await lazyNameAt(base);
  const path = lazyName === undefined ? base : lazyRawPath(ownDirectoryIn(dirname(base)), lazyName);
  if (lazyName !== undefined && !(await exists(path))) {
    // An incomplete lazy file verifies every read against the manifest that it is named after, so checking the name is
    // enough.
    if (lazyName === rawImage?.manifest.id) return true;
    throw new Error('it is a lazy file that is still incomplete');
  }
  if (!(await stat(path)).isFile()) throw new Error('it is not a regular file');
  await using file = await open(path);
  const { size } = await file.stat();
  const reading = { signal, onPosition: (doneBytes: number) => onProgress({ image, doneBytes, totalBytes: size }) };
  if (size === rawImage?.manifest.imageBytes && (await isRawImage(deps, file, rawImage, reading))) return true;
  // Nova stores Glance's file unconverted if the image is a kernel, or if `force_raw_images = false`.
  if (size === key.imageBytes) return await hasHash(file, key, reading);
  if (rawImage) return false;
  throw new Error('Nova has converted the image, and no seeder has created a raw image to compare it with');
}

async function isRawImage(deps: VerifyDeps, file: FileHandle, { manifest }: FoundManifest, options: ReadOptions) {
  const descriptors = await getDescriptors(deps, manifest, { searchMs: SEARCH_MS, signal: options.signal });
  const signed = digestsOfRawImage(manifest, (pack) => descriptors.get(pack) as PackDescriptor);
  const { data, zeroed } = compareDisks(await digestFile(deps.compute, file, options), signed);
  return data.length + zeroed.length === 0;
}

async function hasHash(file: FileHandle, { hash, imageBytes }: ImageKey, { signal, onPosition }: ReadOptions) {
  const hasher = createImageHasher(hash.algorithm, imageBytes);
  const buffer = Buffer.alloc(READ_BYTES);
  try {
    for (let offset = 0; offset < imageBytes;) {
      signal.throwIfAborted();
      onPosition(offset);
      const { bytesRead } = await file.read(buffer, 0, READ_BYTES, offset);
      if (bytesRead === 0) return false;
      await hasher.update(buffer.subarray(0, bytesRead));
      offset += bytesRead;
    }
    return (await hasher.finish()).value === hash.value;
  } finally {
    await hasher.discard();
  }
}
