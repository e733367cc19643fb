import { rename } from 'node:fs/promises';
import { chunkOffset, fullPieceMask, hashedPiece, pieceChunks } from '@quarry/content';
import type { PackDescriptor, VerifiedPiece } from '@quarry/content';
import { ioError } from './errors.ts';
import { readFully } from './handle-pool.ts';
import { removeStagedFile } from './staged-file.ts';
import type { StagedFile } from './staged-file.ts';
import type { PackCacheParts } from './cache-parts.ts';
import type { KnownPack } from './known-pack.ts';
import { absentMask, addPresent } from './present-chunks.ts';
import { packFile } from './cache-directory.ts';

export interface StagedPack {
  readonly file: StagedFile;
  readonly descriptor: PackDescriptor;
}

/**
 * Renames a staging file to become the pack file. If the pack already has a file, copies the missing chunks into that
 * file instead. Always takes ownership of the staging file.
 */
export async function keepStaged(parts: PackCacheParts, staged: StagedPack): Promise<void> {
  const { file, descriptor } = staged;
  let pack: KnownPack | undefined;
  let isOurs = true;
  try {
    pack = await parts.lifecycle.enter(descriptor);
    // If the pack entry still lists chunks of a deleted file, it must be rewritten before a new file is put in place.
    for (let waiting; !pack.hasFile && (waiting = parts.writer.unwritable(pack));) await waiting;
    if (pack.hasFile || pack.presence.source) await copyStaged(parts, pack, staged);
    else {
      await moveStaged(parts, pack, staged);
      isOurs = false;
    }
    parts.known.touch(pack);
  } catch (error) {
    throw ioError(error, `saving pack ${descriptor.id}`, { pack: descriptor.id });
  } finally {
    if (isOurs) await removeStagedFile(file);
    if (pack) parts.lifecycle.leave(pack);
  }
}

async function moveStaged(parts: PackCacheParts, pack: KnownPack, staged: StagedPack): Promise<void> {
  const { file } = staged;
  const path = packFile(parts.directory.packs, pack.id);
  const move = async (): Promise<void> => {
    await rename(file.path, path);
    parts.files.adopt(path, file.handle);
    parts.files.markWritten(path);
    pack.isMetadataSynced = false; // the new directory entry must be synced
    markStaged(parts, pack, staged);
  };
  // From here on, piece writers wait until the file is in place and its chunks are marked present.
  pack.hasFile = true;
  pack.fileReady = move().finally(() => (pack.fileReady = undefined));
  try {
    await pack.fileReady;
  } catch (error) {
    pack.hasFile = false;
    throw error;
  }
}

function markStaged({ marks, batcher, onPresent }: PackCacheParts, pack: KnownPack, staged: StagedPack): void {
  const { descriptor } = staged;
  const presentBefore = pack.presence.presentBytes;
  for (let piece = 0; piece < descriptor.pieceCount; piece += 1) {
    const added = addPresent(pack.presence, descriptor, piece, fullPieceMask(descriptor, piece));
    if (added !== 0 && !pack.isHidden) onPresent.emit(pack.id, piece, added);
  }
  marks.noteWritten(pack);
  batcher.noteWritten(pack.presence.presentBytes - presentBefore);
}

async function copyStaged(parts: PackCacheParts, pack: KnownPack, staged: StagedPack): Promise<void> {
  const { descriptor } = staged;
  for (let piece = 0; piece < descriptor.pieceCount; piece += 1) {
    if (absentMask(pack.presence, descriptor, piece, fullPieceMask(descriptor, piece)) === 0) continue;
    const added = await parts.writer.write(pack, await readStaged(staged, piece));
    if (added !== 0 && !pack.isHidden) parts.onPresent.emit(pack.id, piece, added);
  }
}

async function readStaged({ file, descriptor }: StagedPack, piece: number): Promise<VerifiedPiece> {
  const { first, count } = pieceChunks(descriptor, piece);
  const start = chunkOffset(descriptor, first);
  const bytes = new Uint8Array(chunkOffset(descriptor, first + count) - start);
  if ((await readFully(file.handle, bytes, start)) < bytes.length)
    throw new Error('a staging file in the cache was truncated');
  return hashedPiece(descriptor, piece, bytes);
}
