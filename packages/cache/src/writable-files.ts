import type { FileHandle } from 'node:fs/promises';
import type { ComparedChunks } from './compared-chunks.ts';
import type { HandlePool } from './handle-pool.ts';
import { isFilling } from './pack-source.ts';
import type { Place } from './pack-source.ts';
import type { KnownPack } from './known-pack.ts';
import { packFile } from './cache-directory.ts';

/** The open files of some places of a pack. */
export interface WritableFiles {
  handleOf(place: Place): FileHandle;
  /** Makes the next flush sync the files. */
  markWritten(): void;
  /** Reports that a place has got verified chunks. */
  noteVerified(place: Place): void;
}

/**
 * Opens the files with these places while `work` runs. Creates the pack's own file only if one of the places is in it.
 * The caller is registered as a writer of the pack, or has stopped all writers.
 * @throws TypeError if a place is in a file that the cache must not write
 */
export async function withWritableFiles<T>(
  { packs, files, compared }: { readonly packs: string; readonly files: HandlePool; readonly compared: ComparedChunks },
  pack: KnownPack,
  places: readonly Place[],
  work: (open: WritableFiles) => Promise<T>,
): Promise<T> {
  const ownPath = packFile(packs, pack.id);
  const source = places.find((place) => place.source)?.source;
  if (source && !isFilling(source)) throw new TypeError(`${source.path} is read-only`);
  const needsOwnFile = places.some((place) => !place.source);
  const isNew = needsOwnFile && !pack.hasFile;
  if (isNew) pack.hasFile = true;

  const handles = new Map<string, FileHandle>();
  const withFile = (path: string, next: () => Promise<T>): Promise<T> =>
    files.use(path, { create: path === ownPath }, (handle) => {
      handles.set(path, handle);
      if (isNew && path === ownPath) pack.isAnchored = false; // its directory has a new entry
      return next();
    });
  const start = async (): Promise<T> => {
    const ownFile = handles.get(ownPath);
    using ownWrite = ownFile && compared.beginWrite(pack, ownFile);
    return await work({
      handleOf: (place) => handles.get(place.source?.path ?? ownPath) as FileHandle,
      markWritten() {
        for (const path of handles.keys()) files.markWritten(path);
      },
      noteVerified(place) {
        if (!place.source) ownWrite?.add(place);
      },
    });
  };
  const withSource = source ? (): Promise<T> => withFile(source.path, start) : start;
  return await (needsOwnFile ? withFile(ownPath, withSource) : withSource());
}
