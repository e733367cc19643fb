// Drops or copies out the chunks of a pack when the image file that stores them is changed or deleted.
import { chunkOffset, createChunkSet, addChunk, fullChunkSet, limits, pieceChunks, pieceMask } from '@quarry/content';
import type { ChunkSet, PackDescriptor, PackId } from '@quarry/content';
import { allocateBlock } from '@quarry/runtime';
import { ioError } from './errors.ts';
import { writeFully } from './handle-pool.ts';
import { readChecked } from './pack-reader.ts';
import { bytesOfRun, isFilling, placesOf } from './pack-source.ts';
import type { Place } from './pack-source.ts';
import { stopWriters } from './known-pack.ts';
import type { KnownPack } from './known-pack.ts';
import { dropPresent, forgetSource, loseAll, maskRuns } from './present-chunks.ts';
import type { PackCacheParts } from './cache-parts.ts';
import { withWritableFiles } from './writable-files.ts';

/** Drops all chunks of a pack if its source file has been modified or deleted. */
export async function dropIfChanged(
  { marks, lifecycle, sources }: Pick<PackCacheParts, 'marks' | 'lifecycle' | 'sources'>,
  pack: KnownPack,
): Promise<void> {
  const { source } = pack.presence;
  if (!source || isFilling(source)) return;
  const isSame = await sources.use(source, async () => true).catch(() => true); // transient error, e.g. EMFILE
  const descriptor = isSame ? undefined : await lifecycle.descriptorOf(pack);
  if (descriptor && pack.presence.source === source)
    await marks.drop(pack, descriptor, fullChunkSet(descriptor.chunkCount));
}

/**
 * If `path` is the pack's source file, marks all of the pack's chunks absent. New chunks are then written to the pack
 * file.
 */
export async function loseSource(
  { batcher, marks, onAbsent }: Pick<PackCacheParts, 'batcher' | 'marks' | 'onAbsent'>,
  pack: KnownPack,
  path: string,
): Promise<void> {
  const resume = await stopWriters(pack);
  await batcher.exclusively(async () => {
    if (pack.presence.source?.path !== path) return;
    loseAll(pack.presence);
    onAbsent.emit(pack.id);
  });
  resume();
  await marks.settle(pack).catch(() => {}); // the next writer retries
}

type MoveParts = Pick<
  PackCacheParts,
  'batcher' | 'directory' | 'files' | 'freeSpace' | 'lifecycle' | 'marks' | 'onAbsent' | 'reader'
>;

/**
 * Empties an image file that has to be deleted. Packs that are needed, protected or in use are moved to their own pack
 * files, and all others are removed. A pack that cannot be moved, for example because the disk is full, is dropped too.
 * Calls `check` between packs, and stops if it throws.
 */
export async function vacateFile(
  parts: MoveParts & Pick<PackCacheParts, 'known'>,
  path: string,
  { isNeeded, check }: { readonly isNeeded: (pack: PackId) => boolean; readonly check: () => void },
): Promise<void> {
  const { known, lifecycle } = parts;
  for (const pack of known.inFile(path).filter(({ isHidden }) => !isHidden)) {
    check();
    if (!isNeeded(pack.id) && (await lifecycle.remove(pack))) continue;
    await moveToOwnFile(parts, pack, path).catch(async () => {
      if (!(await lifecycle.remove(pack))) await loseSource(parts, pack, path);
    });
  }
}

/**
 * Copies a pack's chunks from its source file to its pack file, because the source file is about to be deleted. This is
 * the only case in which a present chunk changes location. Reads can continue during the move, but writes block.
 * Corrupt chunks are marked absent. Does nothing unless `path` is the pack's source file. The result is durable when
 * the promise resolves.
 */
export async function moveToOwnFile(parts: MoveParts, pack: KnownPack, path: string): Promise<void> {
  await parts.lifecycle.using(pack, async () => {
    const descriptor = await parts.lifecycle.descriptorOf(pack);
    if (!descriptor) return;
    // Reserve space before stopping the writers, because an eviction may have to stop this pack's writers itself.
    await parts.freeSpace.reserve(pack.presence.presentBytes);
    const resume = await stopWriters(pack);
    try {
      if (!pack.isRemoved && pack.presence.source?.path === path) await move(parts, pack, descriptor);
    } catch (error) {
      throw ioError(error, `copying pack ${pack.id} from ${path}`, { pack: pack.id, path });
    } finally {
      resume();
    }
  });
}

async function move(parts: MoveParts, pack: KnownPack, descriptor: PackDescriptor): Promise<void> {
  const { batcher, marks } = parts;
  const { presence } = pack;
  await marks.settle(pack);
  const damaged = await copyToOwnFile(parts, pack, descriptor);
  await batcher.exclusively(async () => {
    if (!presence.source) return; // the source changed meanwhile, so all chunks are absent
    forgetSource(presence, descriptor);
    if (dropPresent(presence, descriptor, damaged) > 0) parts.onAbsent.emit(pack.id);
    marks.noteWritten(pack);
    batcher.noteWritten(0);
  });
  await batcher.sync();
}

/** Copies the chunks to the pack file and syncs it. Returns the chunks that could not be copied. */
async function copyToOwnFile(parts: MoveParts, pack: KnownPack, descriptor: PackDescriptor): Promise<ChunkSet> {
  const damaged = createChunkSet(descriptor.chunkCount);
  const buffer = allocateBlock(limits.maxPieceBytes);
  const [target] = placesOf(undefined, descriptor, { first: 0, count: descriptor.chunkCount }) as [Place];
  await withWritableFiles({ ...parts, packs: parts.directory.packs }, pack, [target], async (open) => {
    const file = open.handleOf(target);
    for (const place of presentInSource(pack, descriptor)) {
      const bytes = buffer.subarray(0, bytesOfRun(descriptor, place));
      const bad = await readChecked(parts.reader, pack, descriptor, place, bytes);
      for (const chunk of bad) addChunk(damaged, chunk);
      if (bad.length < place.count) await writeFully(file, bytes, chunkOffset(descriptor, place.first));
    }
    await file.datasync();
  });
  return damaged;
}

/** Yields the ranges of present chunks in the source file, each at most one piece in size. */
function* presentInSource({ presence }: KnownPack, descriptor: PackDescriptor): Generator<Place> {
  for (let piece = 0; piece < descriptor.pieceCount; piece += 1) {
    const mask = pieceMask(presence.present, piece, descriptor.chunksPerPiece);
    for (const run of maskRuns(pieceChunks(descriptor, piece).first, mask))
      yield* placesOf(presence.source, descriptor, run).filter((place) => place.source);
  }
}
