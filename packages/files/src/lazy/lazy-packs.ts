/**
 * `NAME.packs` has the descriptors of a lazy file's packs, each after its length. A seeder that reads the image again
 * may cut other packs, and needs these digests to fill the old ones. So they must outlast all data directories.
 */
import { readFile } from 'node:fs/promises';
import { decodePackDescriptor, encodePackDescriptor } from '@quarry/content';
import type { PackDescriptor, PackId } from '@quarry/content';
import { errorCode, exists, type Abortable } from '@quarry/runtime';
import { lazyPacksPath } from '../protocol/lazy-protocol.ts';
import type { LazyFilesDeps } from './lazy-deps.ts';
import type { LazyState } from './lazy-state.ts';

const LENGTH_BYTES = 4;

/** Writes the file unless it exists. Only logs a failure, because the download does not need the file. */
export async function savePacks(
  { fileNames, logger }: Pick<LazyFilesDeps, 'fileNames' | 'logger'>,
  { directory, rawImage: { manifest } }: LazyState,
  descriptorOf: (pack: PackId) => PackDescriptor,
): Promise<void> {
  const path = lazyPacksPath(directory, manifest.id);
  if (await exists(path)) return;
  const parts = manifest.packs.flatMap((pack) => {
    const bytes = encodePackDescriptor(descriptorOf(pack));
    const length = Buffer.alloc(LENGTH_BYTES);
    length.writeUInt32BE(bytes.length);
    return [length, bytes];
  });
  await fileNames
    .replace(path, Buffer.concat(parts))
    .catch((error: unknown) => logger.warn('cannot save the digests of a lazy file', { path, error }));
}

/** Adds the packs that the cache has lost. Only logs a failure, because other hosts usually have the descriptors. */
export async function restorePacks(
  { cache, logger }: Pick<LazyFilesDeps, 'cache' | 'logger'>,
  { directory, rawImage: { manifest } }: LazyState,
  { signal }: Abortable,
): Promise<void> {
  if (manifest.packs.every((pack) => cache.present(pack))) return;
  const path = lazyPacksPath(directory, manifest.id);
  try {
    let rest = await readFile(path, { signal });
    for (const pack of manifest.packs) {
      const end = LENGTH_BYTES + rest.readUInt32BE();
      await cache.addPack(decodePackDescriptor(rest.subarray(LENGTH_BYTES, end), pack), { signal });
      rest = rest.subarray(end);
    }
  } catch (error) {
    signal.throwIfAborted();
    if (errorCode(error) !== 'ENOENT') logger.warn('cannot load the digests of a lazy file', { path, error });
  }
}
