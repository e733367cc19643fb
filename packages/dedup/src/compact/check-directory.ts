/**
 * Preconditions that `quarry compact` checks before it changes anything: an XFS file system, the permissions of the
 * images' owner, and an exclusive lock.
 */
import { access, constants } from 'node:fs/promises';
import { errorCode } from '@quarry/runtime';
import { callLibc } from '@quarry/runtime/linux';
import { CompactError } from './compact-error.ts';

/** The values of `f_type` in statfs(2). */
export const fileSystems = {
  xfs: 0x5846_5342,
  ext4: 0xef53,
  nfs: 0x6969,
  zfs: 0x2fc1_2fc1,
  btrfs: 0x9123_683e,
} as const;

const LOCK_EX = 2;
const LOCK_NB = 4;

/**
 * Returns the reason why block sharing cannot free space on a file system, or undefined if it can. Calls `hasReflinks`
 * only for XFS.
 */
export function findUnsupportedReason(type: number, hasReflinks: () => boolean): string | undefined {
  switch (type) {
    case fileSystems.xfs:
      if (hasReflinks()) return undefined;
      return 'its XFS file system was created without reflink support. Move the images to one created with "mkfs.xfs -m reflink=1"';
    case fileSystems.ext4:
      return 'it is on ext4, where files cannot share blocks. Move the images to XFS';
    case fileSystems.nfs:
      return 'it is an NFS mount. Run this command on the NFS server, if the server stores the images on XFS';
    case fileSystems.zfs:
      return 'it is on ZFS, which cannot share blocks between existing files. Use its own compression or deduplication instead';
    case fileSystems.btrfs:
      return 'it is on btrfs, which retains an entire extent while any part of it is in use, so little space would be freed. Use btrfs compression instead';
    default:
      return 'it is not on XFS, the only file system on which this command can free space';
  }
}

export function unusableError(directory: string, reason: string): CompactError {
  return new CompactError('COMPACT_UNUSABLE', `cannot compact ${directory}: ${reason}. Nothing was changed`);
}

/**
 * Checks that the directory is writable, and locks it. The lock is released when the caller closes `fd`, the
 * directory's file descriptor.
 * @throws CompactError COMPACT_UNUSABLE, COMPACT_LOCKED
 */
export async function lockForWriting(directory: string, fd: number): Promise<void> {
  await access(directory, constants.W_OK).catch((error: unknown) => {
    if (errorCode(error) === 'EROFS') throw unusableError(directory, 'it is mounted read-only');
    throw unusableError(
      directory,
      `user ${process.getuid?.()} owns the images, but does not have permission to write the index there`,
    );
  });
  try {
    callLibc('int flock(int, int)', fd, LOCK_EX | LOCK_NB);
  } catch (error) {
    if (errorCode(error) !== 'EAGAIN') throw error;
    throw new CompactError(
      'COMPACT_LOCKED',
      `another "quarry compact" is running on ${directory}. Wait for it to finish`,
    );
  }
}

/**
 * Permanently switches this process to the user who owns the images. Takes numeric IDs, because that user may have no
 * name on an NFS server.
 * @throws CompactError COMPACT_UNUSABLE if the process is running as neither root nor the owner
 */
export async function becomeOwner(directory: string, uid: number, gids: readonly [number, ...number[]]): Promise<void> {
  if (process.getuid?.() === uid) return;
  if (process.getuid?.() !== 0)
    throw unusableError(directory, `its images belong to user ${uid}. Run this command as that user, or as root`);
  process.setgroups?.(gids);
  process.setgid?.(gids[0]);
  process.setuid?.(uid);
  for (const path of [directory, process.execPath, import.meta.filename])
    await access(path, constants.R_OK).catch(() => {
      throw unusableError(directory, `user ${uid} owns the images, but does not have permission to read ${path}`);
    });
}
