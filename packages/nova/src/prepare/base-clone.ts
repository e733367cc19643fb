/**
 * A private reflink clone of a base file on XFS, which no other program can open.
 *
 * Nova touches its base files every 40 minutes, and libvirt sets their owner. Both change the file's ctime, so its
 * stamp (see `stampOf`) no longer shows that the content is unchanged. The clone does: as long as the base file shares
 * all blocks with the clone, it still contains the data that was verified.
 */
import { open, statfs, type FileHandle } from 'node:fs/promises';
import type { Verification, VerificationCache } from '@quarry/runtime';
import { openClone, sharesAllBlocks } from '@quarry/runtime/linux';

export interface BaseClone extends AsyncDisposable {
  readonly file: FileHandle;
  readonly verification: Verification;
  /**
   * Whether the base file still contains the same data as the clone. A result that arrives after disposal must not be
   * trusted.
   */
  isEqual(): Promise<boolean>;
  /** Whether the base file has been deleted, in which case the clone only prevents its blocks from being freed. */
  isOrphan(): Promise<boolean>;
}

const XFS_TYPE = 0x58465342;

/** On XFS, identical extent maps prove identical content. This is not true on btrfs, which has compressed extents. */
export async function isOnXfs(path: string): Promise<boolean> {
  return (await statfs(path)).type === XFS_TYPE;
}

/**
 * Clones a base file into `directory`, which must be writable. The clone's verification starts now, unless it depends
 * on the `inherited` one. Resolves to undefined if cloning is not possible. Never rejects.
 */
export async function cloneBase(
  verifications: VerificationCache,
  { fd }: FileHandle,
  directory: string,
  inherited?: Verification,
): Promise<BaseClone | undefined> {
  try {
    if (!(await isOnXfs(directory))) return undefined;
    await using files = new AsyncDisposableStack();
    const base = files.use(await open(`/proc/self/fd/${fd}`));
    const file = files.use(await openClone(base, directory));
    if (!file) return undefined;
    const own = verifications.ofOwnFile(await file.stat({ bigint: true }));
    const verification = { ...(inherited ?? own), stamp: own.stamp };
    const kept = files.move();
    return {
      file,
      verification,
      isEqual: async () =>
        (await sharesAllBlocks(base, file)) && verifications.holds(verification, await file.stat({ bigint: true })),
      isOrphan: async () => (await base.stat()).nlink === 0,
      [Symbol.asyncDispose]: () => kept.disposeAsync(),
    };
  } catch (error) {
    verifications.noteError(error);
    return undefined; // the caller then relies on the base file's timestamps
  }
}
