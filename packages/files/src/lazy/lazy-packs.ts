/**
 * `NAME.packs` contains the length-prefixed descriptors of a lazy file's packs. A seeder that reads the image again may
 * chunk it into different packs, and needs these digests to fill the original ones. The descriptors must therefore
 * survive the loss of every data directory.
 */
import { readFile } from 'node:fs/promises';
import { decodePackDescriptor, encodePackDescriptor } from '@quarry/content';
import type { PackDescriptor, PackId } from '@quarry/content';
import { errorCode, exists, type Abortable } from '@quarry/runtime';
import { lazyPacksPath } from '../protocol/lazy-protocol.ts';
import type { LazyFilesDeps } from './lazy-deps.ts';
import type { LazyState } from './lazy-state.ts';

const LENGTH_BYTES = 4;

/**
 * Writes `NAME.packs` unless it exists. Failures are only logged, because the download does not depend on that file.
 */
export async function savePacks(
  { directoryOperations, logger }: Pick<LazyFilesDeps, 'directoryOperations' | 'logger'>,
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
  await directoryOperations
    .replace(path, Buffer.concat(parts))
    .catch((error: unknown) => logger.warn('cannot save the pack descriptors of a lazy file', { path, error }));
}

/**
 * Restores packs that the cache has lost from `NAME.packs`. Failures are only logged, because other hosts usually have
 * the descriptors.
 */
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
    if (errorCode(error) !== 'ENOENT') logger.warn('cannot load the pack descriptors of a lazy file', { path, error });
  }
}
