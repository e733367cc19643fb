/**
 * Publishes raw images that reuse the chunks of their source image, and so need neither qemu-img nor extra cache space.
 */
import { deriveImageSecret, findFormats, fixed64k, SIGNATURE_BYTES } from '@quarry/content';
import type { ImageKey, Manifest } from '@quarry/content';
import { createRangeReader, publishRawImage } from '@quarry/image';
import type { IngestDeps, CachedImageDeps, ReadRange } from '@quarry/image';
import { errorCode, messageOf } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import { INSPECTED_BYTES, inspectConverted, inspectImage } from './inspect-image.ts';
import { reorderChunks } from './reorder-chunks.ts';

/** An image signed by this seeder. The caller protects its packs from eviction. */
export interface RawImageSource {
  readonly key: ImageKey;
  readonly manifest: Manifest;
  /**
   * The source of the image's chunks: either the cache itself, or a view of it that fetches missing chunks from hosts.
   */
  readonly cache: CachedImageDeps['cache'];
}

/** Either the published raw image, or the format of an image that passed inspection but requires conversion. */
export type Shared = { readonly rawImage: Manifest } | { readonly rawImage?: undefined; readonly format: string };

/**
 * Inspects an image and, if its raw image can reuse the same chunks, publishes the raw image. Reads only the headers,
 * the tables, and the start and end of the virtual disk. `declared` is the format reported by the origin.
 * @throws SeederError SEEDER_IMAGE_REFUSED; CONTENT_TOO_LARGE; ImageError; the signal's reason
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
    if (errorCode(error) !== 'QCOW2_UNSUPPORTED') throw error;
    deps.logger.debug('image requires conversion with qemu-img', { image: key.ref, reason: messageOf(error) });
    return { format };
  }
}

/** Reads the bytes needed for inspection. Only VMDK and VHDX require more than the format signatures. */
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
