import { chunkOffset, endOfGap, endOfRun, intersect, isEmpty, minus, plainBytesOf } from '@quarry/content';
import type { ChunkSet, PackDescriptor, PackId } from '@quarry/content';
import { punchHole } from '@quarry/runtime/linux';
import { packFile } from './cache-directory.ts';
import type { PackCacheParts } from './cache-parts.ts';
import { ioError } from './errors.ts';
import { stopWriters, type KnownPack } from './known-pack.ts';
import { vacateFile } from './leave-source.ts';
import { bytesOfRun } from './pack-source.ts';

/** See `PackCache.eraseChunks`. Calls `check` between steps, and stops if it throws. */
export async function eraseChunks(
  parts: PackCacheParts,
  id: PackId,
  chunks: ChunkSet,
  check: () => void,
): Promise<number> {
  const { known, lifecycle, protections, marks, sweeper } = parts;
  const pack = known.find(id);
  if (!pack || protections.isPinned(id) || known.isLinked(pack)) return 0;
  const erased = intersect(pack.presence.present, chunks);
  const descriptor = isEmpty(erased) ? undefined : await lifecycle.descriptorOf(pack);
  if (!descriptor) return 0;
  await lifecycle.using(pack, () => marks.drop(pack, descriptor, erased));
  // An image file is never modified, so the remaining chunks leave it instead.
  const path = pack.presence.source?.path;
  if (path !== undefined) {
    await vacateFile(parts, path, { isNeeded: () => true, check });
    await sweeper.sweep();
  }
  await punchHoles(parts, pack, descriptor, erased).catch((error: unknown) => {
    throw ioError(error, `erasing chunks of pack ${id}`, { pack: id });
  });
  return plainBytesOf(descriptor, erased);
}

async function punchHoles(
  { files, directory }: Pick<PackCacheParts, 'files' | 'directory'>,
  pack: KnownPack,
  descriptor: PackDescriptor,
  erased: ChunkSet,
): Promise<void> {
  const { chunkCount } = descriptor;
  const resume = await stopWriters(pack);
  try {
    if (pack.isRemoved || !pack.hasFile) return;
    // A download may have fetched some of the chunks again.
    const absent = minus(erased, pack.presence.present);
    await files.use(packFile(directory.packs, pack.id), { create: false }, async (file) => {
      for (let first = endOfGap(absent, 0, chunkCount); first < chunkCount;) {
        const end = endOfRun(absent, first, chunkCount);
        await punchHole(file.fd, chunkOffset(descriptor, first), bytesOfRun(descriptor, { first, count: end - first }));
        first = endOfGap(absent, end, chunkCount);
      }
      await file.datasync();
    });
  } finally {
    resume();
  }
}
