import { chunkOffset, chunksOf, intersect, isEmpty } from '@quarry/content';
import type { ChunkSet, PackDescriptor } from '@quarry/content';
import { punchHole } from '@quarry/runtime/linux';
import { stopWriters, type KnownPack } from './known-pack.ts';
import { chunksInOwnFile } from './present-chunks.ts';
import { packFile } from './store-directory.ts';
import type { PackStoreParts } from './store-parts.ts';

type Parts = Pick<PackStoreParts, 'directory' | 'files' | 'lifecycle' | 'marks' | 'protections'>;

/** See `PackStore.evictChunks`. The caller is registered as a user of the pack. */
export async function evictChunks(parts: Parts, pack: KnownPack, chunks: ChunkSet): Promise<void> {
  const { directory, files, lifecycle, marks, protections } = parts;
  const descriptor = await lifecycle.descriptorOf(pack);
  if (!descriptor) return;
  const resume = await stopWriters(pack);
  try {
    const evicted = intersect(chunks, chunksInOwnFile(pack.presence));
    if (isEmpty(evicted) || protections.isPinned(pack.id) || protections.isWeaklyPinned(pack.id)) return;
    await marks.drop(pack, descriptor, evicted);
    // A thread that sends these chunks would read zeros from the holes.
    const readers = [...(pack.handles ?? [])].filter(({ pieces }) => !pieces);
    await Promise.all(readers.map((reader) => reader.recall()));
    await files.use(packFile(directory.packs, pack.id), { create: false }, async ({ fd }) => {
      for (const { from, to } of rangesOf(descriptor, evicted)) await punchHole(fd, from, to - from);
    });
  } finally {
    resume();
  }
}

/** The places of the chunks in the pack's own file. */
function rangesOf(descriptor: PackDescriptor, chunks: ChunkSet): { readonly from: number; to: number }[] {
  const ranges: ReturnType<typeof rangesOf> = [];
  for (const chunk of chunksOf(chunks)) {
    const from = chunkOffset(descriptor, chunk);
    const to = chunkOffset(descriptor, chunk + 1);
    const last = ranges.at(-1);
    if (last?.to === from) last.to = to;
    else ranges.push({ from, to });
  }
  return ranges;
}
