import { chunkOffset, pieceChunks } from '@quarry/content';
import type { LentChunks, PackDescriptor } from '@quarry/content';
import { errorCode } from '@quarry/runtime';
import { ioError } from './errors.ts';
import { frameBytes } from './frame-table.ts';
import type { HandlePool } from './handle-pool.ts';
import { readFully } from './handle-pool.ts';
import type { KnownPack } from './pack-table.ts';
import { firstAbsent } from './present-chunks.ts';
import type { ChunkRun, Place } from './pack-source.ts';
import { bytesOfRun, isFilling, placesOf } from './pack-source.ts';
import type { SourceFiles } from './source-files.ts';
import { packFile } from './store-directory.ts';

/** Finds the chunks of packs in files. The bytes may be damaged, or belong to a frame. */
export interface RawReader {
  /** Calls `read` with the file and the places of the chunks. Does not call it if a chunk or the file is missing. */
  lend<T>(
    pack: KnownPack,
    descriptor: PackDescriptor,
    run: ChunkRun,
    read: (lent: LentChunks) => Promise<T>,
  ): Promise<T | undefined>;
  /**
   * Reads the stored bytes from the first chunk of the run on, even if they are not marked as present. Returns their
   * number.
   */
  readRaw(pack: KnownPack, descriptor: PackDescriptor, run: ChunkRun, into: Uint8Array): Promise<number>;
}

export function createRawReader({
  packs,
  files,
  sources,
}: {
  readonly packs: string;
  readonly files: HandlePool;
  readonly sources: SourceFiles;
}): RawReader {
  const readPlace = (pack: KnownPack, { source, position }: Place, into: Uint8Array): Promise<number> => {
    if (source && !isFilling(source)) return sources.read(source, position, into);
    const path = source?.path ?? packFile(packs, pack.id);
    return files.use(path, { create: false }, (handle) => readFully(handle, into, position));
  };
  return {
    async readRaw(pack, descriptor, run, into) {
      const { first } = run;
      let done = 0;
      try {
        for (const place of placesOf(pack.presence.source, descriptor, run)) {
          const part = into.subarray(done, done + bytesOfRun(descriptor, place));
          const bytesRead = await readPlace(pack, place, part);
          done += bytesRead;
          if (bytesRead < part.length) break;
        }
        return done;
      } catch (error) {
        if (errorCode(error) === 'ENOENT') return done;
        throw ioError(error, `reading chunk ${first} of pack ${pack.id}`, { pack: pack.id, chunk: first });
      }
    },
    async lend(pack, descriptor, run, read) {
      if (pack.isRemoved || firstAbsent(pack.presence, run) !== undefined) return undefined;
      const { source } = pack.presence;
      const places = placesOf(source, descriptor, run);
      if (source && places.some((place) => place.source)) {
        if (places.some((place) => !place.source)) return undefined;
        const lent = places.map(({ first, count, position }) => ({
          firstChunk: first,
          count,
          position,
          frameBytes: 0,
        }));
        const lend = ({ fd }: { readonly fd: number }) => read({ fd, parts: lent });
        return await (isFilling(source) ? files.use(source.path, { create: false }, lend) : sources.use(source, lend));
      }
      const parts = partsOf(pack, descriptor, run).map(({ first, count, piece }) => ({
        firstChunk: first,
        count,
        position: chunkOffset(descriptor, piece === undefined ? first : pieceChunks(descriptor, piece).first),
        frameBytes: piece === undefined ? 0 : frameBytes(pack.presence.frames, piece),
      }));
      let isOpen = false;
      try {
        return await files.use(packFile(packs, pack.id), { create: false }, ({ fd }) => {
          isOpen = true;
          return read({ fd, parts });
        });
      } catch (error) {
        if (!isOpen && errorCode(error) === 'ENOENT') return undefined;
        throw isOpen ? error : ioError(error, `opening the file of pack ${pack.id}`, { pack: pack.id });
      }
    },
  };
}

interface Part extends ChunkRun {
  /** The piece of these chunks, if it is stored as a frame. */
  readonly piece: number | undefined;
}

/** Splits the run between plain pieces and frames, and between two frames. */
export function partsOf(pack: KnownPack, descriptor: PackDescriptor, run: ChunkRun): Part[] {
  const { frames } = pack.presence;
  const end = run.first + run.count;
  const parts: Part[] = [];
  for (let first = run.first; first < end; ) {
    const piece = Math.floor(first / descriptor.chunksPerPiece);
    const next = Math.min(end, (piece + 1) * descriptor.chunksPerPiece);
    const before = parts.at(-1);
    if (frameBytes(frames, piece) > 0) parts.push({ first, count: next - first, piece });
    else if (before && before.piece === undefined)
      parts[parts.length - 1] = { ...before, count: before.count + next - first };
    else parts.push({ first, count: next - first, piece: undefined });
    first = next;
  }
  return parts;
}
