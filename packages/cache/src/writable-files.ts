import type { FileHandle } from 'node:fs/promises';
import type { HandlePool } from './handle-pool.ts';
import { isFilling } from './pack-source.ts';
import type { Place } from './pack-source.ts';
import type { KnownPack } from './known-pack.ts';
import { packFile } from './cache-directory.ts';

/** The open files needed to write a set of chunk ranges of a pack. */
export interface WritableFiles {
  handleOf(place: Place): FileHandle;
  /** Marks the files dirty so that the next flush syncs them. */
  markWritten(): void;
}

/**
 * Keeps the files that contain `places` open while `work` runs. Creates the pack file only if one of the ranges is
 * stored there. The caller must be running under `asWriter`, or must have called `stopWriters`.
 * @throws TypeError if a range is in a finished image file, which the cache must not write to
 */
export async function withWritableFiles<T>(
  { packs, files }: { readonly packs: string; readonly files: HandlePool },
  pack: KnownPack,
  places: readonly Place[],
  work: (open: WritableFiles) => Promise<T>,
): Promise<T> {
  const ownPath = packFile(packs, pack.id);
  const source = places.find((place) => place.source)?.source;
  if (source && !isFilling(source)) throw new TypeError(`image file ${source.path} is read-only`);
  const needsOwnFile = places.some((place) => !place.source);
  const isNew = needsOwnFile && !pack.hasFile;
  if (isNew) pack.hasFile = true;

  const handles = new Map<string, FileHandle>();
  const withFile = (path: string, next: () => Promise<T>): Promise<T> =>
    files.use(path, { create: path === ownPath }, (handle) => {
      handles.set(path, handle);
      if (isNew && path === ownPath) pack.isMetadataSynced = false; // the new directory entry must be synced
      return next();
    });
  const start = (): Promise<T> =>
    work({
      handleOf: (place) => handles.get(place.source?.path ?? ownPath) as FileHandle,
      markWritten() {
        for (const path of handles.keys()) files.markWritten(path);
      },
    });
  const withSource = source ? (): Promise<T> => withFile(source.path, start) : start;
  return await (needsOwnFile ? withFile(ownPath, withSource) : withSource());
}
