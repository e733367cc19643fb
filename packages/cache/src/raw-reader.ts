import type { PackDescriptor } from '@quarry/content';
import { errorCode } from '@quarry/runtime';
import { ioError } from './errors.ts';
import type { HandlePool } from './handle-pool.ts';
import { readFully } from './handle-pool.ts';
import type { KnownPack } from './known-pack.ts';
import type { ChunkRun, Place } from './pack-source.ts';
import { bytesOfRun, isFilling, placesOf } from './pack-source.ts';
import type { SourceFiles } from './source-files.ts';
import { packFile } from './cache-directory.ts';

/** Finds the chunks of packs in files. The bytes may be damaged. */
export interface RawReader {
  /**
   * Reads the cached bytes from the first chunk of the run on, even if they are not marked as present. Returns their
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
  };
}
