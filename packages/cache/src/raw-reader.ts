import type { PackDescriptor } from '@quarry/content';
import { errorCode } from '@quarry/runtime';
import { isBadBlock } from '@quarry/runtime/direct-io';
import { ioError } from './errors.ts';
import type { HandlePool } from './handle-pool.ts';
import { readFully } from './handle-pool.ts';
import type { KnownPack } from './known-pack.ts';
import type { ChunkRun, Place } from './pack-source.ts';
import { bytesOfRun, isFilling, placesOf } from './pack-source.ts';
import type { SourceFiles } from './source-files.ts';
import { packFile } from './cache-directory.ts';

/** Locates and reads the chunks of a pack without verifying them, so the data may be corrupt. */
export interface RawReader {
  /**
   * Reads from the start of the run, regardless of whether the chunks are marked present. Returns the number of bytes
   * read.
   */
  readRaw(pack: KnownPack, descriptor: PackDescriptor, run: ChunkRun, into: Uint8Array): Promise<number>;
}

/** Whether `readRaw` failed on a bad block. */
export function isUnreadable(error: unknown): boolean {
  return error instanceof Error && isBadBlock(error.cause);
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
  };
}
