import type { Manifest } from '@quarry/content';
import { readCachedImage, type CachedImageDeps } from '../../src/index.ts';

/** Reads an entire image from a node's cache. */
export async function readImage(deps: CachedImageDeps, manifest: Manifest): Promise<Buffer> {
  const image = Buffer.alloc(manifest.imageBytes);
  for await (const { offset, bytes } of readCachedImage(deps, manifest)) if (bytes) image.set(bytes, offset);
  return image;
}
