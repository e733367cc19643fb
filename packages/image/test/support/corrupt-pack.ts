import { chunkDigest, chunkLength, chunkOffset, createPackDescriptor, pieceChunks, hashedPiece } from '@quarry/content';
import type { ChunkLocation, Manifest, PackCache } from '@quarry/content';
import type { TestNode } from './test-node.ts';

export interface CorruptChunk extends ChunkLocation {
  readonly bytes: number;
}

/**
 * Copies the image's first pack to `cache`, with one chunk corrupted. With `asOther`, the chunks are stored in reverse
 * order, which makes it a different pack.
 */
export async function plantCorruptPack(
  from: TestNode,
  manifest: Manifest,
  cache: PackCache,
  options: { readonly corruptChunk: number; readonly asOther?: boolean },
): Promise<CorruptChunk> {
  const [pack] = manifest.packs;
  const original = pack && (await from.cache.findPack(pack));
  if (!original) throw new Error('expected the image to have a pack');
  const order = Array.from({ length: original.chunkCount }, (_, i) => i);
  if (options.asOther) order.reverse();
  const descriptor = createPackDescriptor({
    dedupScope: original.dedupScope,
    digests: Buffer.concat(order.map((chunk) => chunkDigest(original, chunk))),
    lengths: order.map((chunk) => chunkLength(original, chunk)),
  });
  const bytes = Buffer.concat(await Promise.all(order.map((chunk) => from.cache.readChunks(original.id, chunk, 1))));
  const at = chunkOffset(descriptor, options.corruptChunk);
  bytes[at] = (bytes[at] ?? 0) ^ 1;
  await cache.addPack(descriptor);
  for (let piece = 0; piece < descriptor.pieceCount; piece += 1) {
    const { first, count } = pieceChunks(descriptor, piece);
    const end = chunkOffset(descriptor, first + count);
    await cache.writePiece(hashedPiece(descriptor, piece, bytes.subarray(chunkOffset(descriptor, first), end)));
  }
  return { pack: descriptor.id, chunk: options.corruptChunk, bytes: chunkLength(descriptor, options.corruptChunk) };
}
