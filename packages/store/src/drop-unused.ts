/** Removes good chunks that are not needed any more from a pack that stays. */
import { chunkOffset, copyChunkSet, hasChunk } from '@quarry/content';
import type { ChunkSet, PackDescriptor, PunchHole } from '@quarry/content';
import type { PackStoreParts } from './store-parts.ts';
import { recallHandles, stopWriters } from './pack-table.ts';
import type { KnownPack } from './pack-table.ts';
import { isWhole } from './present-chunks.ts';
import { packFile } from './store-directory.ts';

/** The caller is registered as a user of the pack. */
export async function dropUnused(
  { marks, files, directory }: Pick<PackStoreParts, 'marks' | 'files' | 'directory'>,
  pack: KnownPack,
  descriptor: PackDescriptor,
  { chunks, punchHole }: { readonly chunks: ChunkSet; readonly punchHole: PunchHole },
): Promise<void> {
  const { presence } = pack;
  // Another thread must not send zeros for chunks that were present when it got the file.
  if ((await marks.drop(pack, descriptor, chunks)) > 0) await recallHandles([pack]);
  if (isWhole(presence)) return;
  const resume = await stopWriters(pack);
  try {
    if (pack.isRemoved || !pack.hasFile) return;
    // All absent chunks get a hole, also those that a killed process has written.
    const present = copyChunkSet(presence.present);
    presence.lossCount += 1;
    await marks.settle(pack);
    await files.use(packFile(directory.packs, pack.id), { create: true }, async ({ fd }) => {
      for (let first = 0, end = 0; end <= descriptor.chunkCount; end += 1) {
        if (end < descriptor.chunkCount && !hasChunk(present, end)) continue;
        const position = chunkOffset(descriptor, first);
        if (end > first) await punchHole(fd, position, chunkOffset(descriptor, end) - position);
        first = end + 1;
      }
    });
  } finally {
    resume();
  }
}
