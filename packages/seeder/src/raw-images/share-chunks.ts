/** Publishes the raw images that have the chunks of their image. They need no qemu-img and no room. */
import { deriveImageSecret, findFormats, fixed64k, SIGNATURE_BYTES } from '@quarry/content';
import type { ImageKey, Manifest } from '@quarry/content';
import { createRangeReader, publishRawImage } from '@quarry/image';
import type { IngestDeps, CachedImageDeps, ReadRange } from '@quarry/image';
import { errorCode, messageOf } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import { INSPECTED_BYTES, inspectConverted, inspectImage, refusal } from './inspect-image.ts';
import { reorderChunks } from './reorder-chunks.ts';

/** An image that this seeder has signed. The caller keeps its packs from eviction. */
export interface RawImageSource {
  readonly key: ImageKey;
  readonly manifest: Manifest;
  /** Reads its chunks: the cache alone, or the cache with the hosts behind it. */
  readonly cache: CachedImageDeps['cache'];
}

/** The published raw image, or the format of an image that has passed the inspection and must be converted. */
export type Shared = { readonly rawImage: Manifest } | { readonly rawImage?: undefined; readonly format: string };

/**
 * Inspects an image, and publishes its raw image if that can have the same chunks.
 * Reads only headers, tables, and the start and the end of the disk. `declared` is the format that the origin states.
 * @throws SeederError SEEDER_IMAGE_REFUSED; ImageError; the signal's reason
 */
export async function shareChunks(
  deps: IngestDeps,
  source: RawImageSource & { readonly declared: string | undefined },
  { signal }: Abortable,
): Promise<Shared> {
  const { key, manifest, cache, declared } = source;
  const read = createRangeReader({ ...deps, cache }, manifest, { signal });
  const format = inspectImage(await readHead(read, manifest.imageBytes), declared);
  if (manifest.chunker.name !== fixed64k.name) return { format };
  if (format === 'raw') return { rawImage: await publishRawImage(deps, key, manifest, { signal }) };
  if (format !== 'qcow2') return { format };
  try {
    return { rawImage: await publishReordered(deps, source, read, { signal }) };
  } catch (error) {
    if (errorCode(error) === 'CONTENT_TOO_LARGE') throw refusal(messageOf(error));
    if (errorCode(error) !== 'QCOW2_UNSUPPORTED') throw error;
    deps.logger.debug('an image needs qemu-img', { image: key.ref, reason: messageOf(error) });
    return { format };
  }
}

/** Only the inspection of VMDK and VHDX looks at more than the signatures. */
async function readHead(read: ReadRange, imageBytes: number): Promise<Buffer> {
  const start = await read(0, Math.min(SIGNATURE_BYTES, imageBytes));
  const needsMore = findFormats(start).some((format) => format === 'vmdk' || format === 'vhdx');
  return needsMore ? await read(0, Math.min(INSPECTED_BYTES, imageBytes)) : start;
}

async function publishReordered(
  deps: IngestDeps,
  { key, manifest: file }: RawImageSource,
  read: ReadRange,
  { signal }: Abortable,
): Promise<Manifest> {
  const { cache } = deps;
  const { manifest, newPacks, head } = await reorderChunks(await deriveImageSecret(deps.signer, key), file, read);
  inspectConverted(head);
  const reference = cache.reference(newPacks.map(({ descriptor }) => descriptor.id));
  try {
    for (const { descriptor, piece } of newPacks) {
      await cache.addPack(descriptor, { signal });
      await cache.writePiece(piece, { signal });
    }
    if (newPacks.length > 0) await cache.sync();
    return await publishRawImage(deps, key, manifest, { signal });
  } finally {
    reference.release();
  }
}
