import { fullPieceMask, limits, maskedBytes, pieceChunks } from '@quarry/content';
import type { PackDescriptor, VerifiedPiece } from '@quarry/content';
import { createKeyedLock } from './calls.ts';
import { CacheError, ioError } from './errors.ts';
import type { FreeSpace } from './free-space.ts';
import type { HandlePool } from './handle-pool.ts';
import { writeFully } from './handle-pool.ts';
import type { PackMarks } from './pack-marks.ts';
import { absentError, findDamaged } from './pack-reader.ts';
import type { PackReader } from './pack-reader.ts';
import { isUnreadable } from './raw-reader.ts';
import { bytesOfRun, placesOf } from './pack-source.ts';
import { asWriter, writtenPiecesAt } from './known-pack.ts';
import type { KnownPack } from './known-pack.ts';
import { absentMask, addPresent, maskRuns } from './present-chunks.ts';
import { packFile } from './cache-directory.ts';
import { withWritableFiles } from './writable-files.ts';
import type { WritableFiles } from './writable-files.ts';

/**
 * Writes chunks to a pack's files. The caller must have marked the pack as in use (see `PackLifecycle.using`). Writes
 * to the same piece are serialized.
 */
export interface PieceWriter {
  /**
   * Writes the missing chunks of a piece, with one system call per run. Returns a bitmask of the newly added chunks.
   */
  write(pack: KnownPack, piece: VerifiedPiece): Promise<number>;
  /**
   * Hashes a piece's data in the pack file, and marks the chunks that match their digests as present. Returns their
   * bitmask, or 0 if any chunk of the piece was already present.
   */
  recover(pack: KnownPack, descriptor: PackDescriptor, piece: number): Promise<number>;
  /** Resolves when the writes currently in progress on these pieces have finished. */
  idle(pack: KnownPack, firstPiece: number, pieceCount: number): Promise<void>;
  /**
   * Returns undefined if the pack can be written now. Otherwise returns a promise, which the caller must await before
   * checking again. Writes must wait while the pack file is being replaced. They must also wait while the pack entry
   * still lists dropped chunks, because a crash would then leave partially written chunks marked as present.
   */
  unwritable(pack: KnownPack): Promise<void> | undefined;
}

export interface PieceWriterDeps {
  readonly packs: string;
  readonly files: HandlePool;
  readonly freeSpace: FreeSpace;
  readonly marks: PackMarks;
  readonly reader: PackReader;
  /** Called after a write that the next flush must include. See `SyncBatcher.noteWritten`. */
  readonly onWritten: (bytes: number, isAwaited?: boolean) => void;
}

export function createPieceWriter(deps: PieceWriterDeps): PieceWriter {
  const { packs, files, freeSpace, marks, reader } = deps;
  const slots = createKeyedLock<number>();

  const unwritable: PieceWriter['unwritable'] = (pack) => {
    if (pack.fileReady) return pack.fileReady;
    return pack.presence.isEntryAhead && !pack.isRemoved && !pack.isHidden ? marks.settle(pack) : undefined;
  };
  const writeSlot = async (pack: KnownPack, verified: VerifiedPiece): Promise<number> => {
    const { descriptor, piece, mask } = verified;
    const { presence } = pack;
    const absent = absentMask(presence, descriptor, piece, mask);
    await freeSpace.reserve(maskedBytes(descriptor, piece, absent), [pack.id]);
    for (let waiting; (waiting = unwritable(pack));) await waiting;
    return await asWriter(pack, writeNow(pack, verified));
  };
  const writeNow = async (pack: KnownPack, verified: VerifiedPiece): Promise<number> => {
    const { descriptor, piece, mask } = verified;
    const { presence } = pack;
    const missing = absentMask(presence, descriptor, piece, mask);
    if (missing === 0) return 0;
    const { source } = presence;
    const { failures } = pack;
    const { first } = pieceChunks(descriptor, piece);
    const places = maskRuns(first, missing).flatMap((run) => placesOf(source, descriptor, run));
    const write = async (open: WritableFiles): Promise<void> => {
      open.markWritten(); // before writing, because a failed write may be partial
      marks.noteWritten(pack);
      for (const place of places) {
        const start = maskedBytes(descriptor, piece, mask & ((1 << (place.first - first)) - 1));
        const bytes = verified.bytes.subarray(start, start + bytesOfRun(descriptor, place));
        await writeFully(open.handleOf(place), bytes, place.position);
      }
      open.markWritten(); // again, because a flush may have run during the write
    };
    await withWritableFiles(deps, pack, places, write).catch((error: unknown) => {
      throw ioError(error, `writing piece ${piece} of pack ${pack.id}`, { pack: pack.id, piece });
    });
    if (pack.isRemoved) throw absentError(pack.id, first);
    if (pack.failures !== failures) {
      throw new CacheError('CACHE_IO', `syncing pack ${pack.id} failed while piece ${piece} was being written`, {
        details: { pack: pack.id, piece },
        canRetry: true,
      });
    }
    const added = addPresent(presence, descriptor, piece, missing);
    marks.noteWritten(pack);
    deps.onWritten(maskedBytes(descriptor, piece, added), source !== undefined); // `linkImage` will wait for this sync
    return added;
  };

  const recoverSlot = async (pack: KnownPack, descriptor: PackDescriptor, piece: number): Promise<number> => {
    const { presence } = pack;
    const whole = fullPieceMask(descriptor, piece);
    if (pack.isRemoved || writtenPiecesAt(pack, piece) || absentMask(presence, descriptor, piece, whole) !== whole)
      return 0;
    const { lossCount } = presence;
    const buffer = new Uint8Array(maskedBytes(descriptor, piece, whole));
    const bytesRead = await reader
      .readRaw(pack, descriptor, pieceChunks(descriptor, piece), buffer)
      .catch((error: unknown) => {
        if (!isUnreadable(error)) throw error;
        return 0; // downloading the piece overwrites the bad block
      });
    const mask = findChunks(descriptor, piece, buffer.subarray(0, bytesRead));
    if (mask === 0 || pack.isRemoved || presence.source || presence.lossCount !== lossCount) return 0;
    addPresent(presence, descriptor, piece, mask);
    files.markWritten(packFile(packs, pack.id)); // the previous process may not have synced it
    marks.noteWritten(pack);
    deps.onWritten(0);
    return mask;
  };
  const inSlot = <T>(pack: KnownPack, piece: number, work: () => Promise<T>): Promise<T> =>
    slots.run(pack.number * limits.maxPiecesPerPack + piece, work);

  return {
    recover: (pack, descriptor, piece) => inSlot(pack, piece, () => recoverSlot(pack, descriptor, piece)),
    write: (pack, piece) => inSlot(pack, piece.piece, () => writeSlot(pack, piece)),
    async idle(pack, firstPiece, pieceCount) {
      for (let piece = firstPiece; piece < firstPiece + pieceCount; piece += 1)
        await inSlot(pack, piece, async () => {});
    },
    unwritable,
  };
}

/** Returns a bitmask of the chunks in a piece that match their digests. `bytes` can be shorter than the piece. */
function findChunks(descriptor: PackDescriptor, piece: number, bytes: Uint8Array): number {
  const run = pieceChunks(descriptor, piece);
  const damaged = findDamaged(descriptor, run, bytes);
  return damaged.reduce((mask, chunk) => mask & ~(1 << (chunk - run.first)), fullPieceMask(descriptor, piece));
}
