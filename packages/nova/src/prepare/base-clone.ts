/**
 * Nova touches its base files every 40 minutes, and libvirt sets their owner. Both change the stamp, but not the blocks.
 * So on XFS, a clone that no other program can open shows whether a base file still has the bytes that were compared.
 */
import { open, statfs, type FileHandle } from 'node:fs/promises';
import type { Comparison, Comparisons } from '@quarry/runtime';
import { openClone, sharesAllBlocks } from '@quarry/runtime/linux';

export interface BaseClone extends AsyncDisposable {
  readonly file: FileHandle;
  readonly comparison: Comparison;
  /** Whether the base file still has the bytes of the clone. Do not believe a result that comes after the disposal. */
  isEqual(): Promise<boolean>;
  /** Whether the clone only keeps the blocks of a deleted file from becoming free. */
  isOrphan(): Promise<boolean>;
}

const XFS_TYPE = 0x58465342;

/** Whether the map of a file's blocks proves its content. That of btrfs does not: it has compressed extents. */
export async function isOnXfs(path: string): Promise<boolean> {
  return (await statfs(path)).type === XFS_TYPE;
}

/** `directory` must be writable. Undefined if there can be no such clone. Never rejects. */
export async function cloneBase(
  comparisons: Comparisons,
  { fd }: FileHandle,
  directory: string,
): Promise<BaseClone | undefined> {
  try {
    if (!(await isOnXfs(directory))) return undefined;
    await using files = new AsyncDisposableStack();
    const base = files.use(await open(`/proc/self/fd/${fd}`));
    const file = files.use(await openClone(base, directory));
    if (!file) return undefined;
    const comparison = comparisons.ofOwnFile(await file.stat({ bigint: true }));
    const kept = files.move();
    return {
      file,
      comparison,
      isEqual: async () =>
        (await sharesAllBlocks(base, file)) && comparisons.holds(comparison, await file.stat({ bigint: true })),
      isOrphan: async () => (await base.stat()).nlink === 0,
      [Symbol.asyncDispose]: () => kept.disposeAsync(),
    };
  } catch (error) {
    comparisons.noteError(error);
    return undefined; // the stamp of the base file still serves
  }
}
