import type { Manifest } from '@quarry/content';
import { sendImage, type ChunkReaderDeps } from '../../src/index.ts';

/** The whole image, read from the store of a node. */
export async function readImage(deps: ChunkReaderDeps, manifest: Manifest): Promise<Buffer> {
  const image = Buffer.alloc(manifest.imageBytes);
  await sendImage(deps, manifest, { onData: async (bytes, offset) => image.set(bytes, offset) });
  return image;
}
