import { fixed64k, hasChunk } from '@quarry/content';
import type { Manifest, PackCache } from '@quarry/content';
import { dataBytesOf } from '@quarry/image';

/** Returns how many bytes of the image are cached, excluding zero runs. */
export function progressOf(
  cache: Pick<PackCache, 'present'>,
  manifest: Manifest,
): { readonly doneBytes: number; readonly totalBytes: number } {
  const { count, packs, firstChunks, chunkCounts } = manifest.extents;
  const present = manifest.packs.map((pack) => cache.present(pack));
  let chunks = 0;
  for (let i = 0; i < count; i += 1) {
    const set = present[packs[i] ?? -1];
    for (let n = 0; set && n < (chunkCounts[i] ?? 0); n += 1) if (hasChunk(set, (firstChunks[i] ?? 0) + n)) chunks += 1;
  }
  const totalBytes = dataBytesOf(manifest);
  return { doneBytes: Math.min(totalBytes, chunks * fixed64k.maxBytes), totalBytes };
}

/** Whether all chunks of the file are cached. */
export function isFullyCached(cache: Parameters<typeof progressOf>[0], manifest: Manifest): boolean {
  const { doneBytes, totalBytes } = progressOf(cache, manifest);
  return doneBytes === totalBytes;
}
