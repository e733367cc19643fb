import type { Manifest } from '@quarry/content';
import { readStoredImage, type StoredImageDeps } from '../../src/index.ts';

/** The whole image, read from the store of a node. */
export async function readImage(deps: StoredImageDeps, manifest: Manifest): Promise<Buffer> {
  const image = Buffer.alloc(manifest.imageBytes);
  for await (const { offset, bytes } of readStoredImage(deps, manifest)) if (bytes) image.set(bytes, offset);
  return image;
}
