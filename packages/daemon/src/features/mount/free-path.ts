import { findMountReaders, mountFilePath, removeMountFiles } from '@quarry/files/protocol';
import { exists } from '@quarry/runtime';
import { DaemonError } from '../../common/daemon-error.ts';

/**
 * Forgets the disk of a path. The daemon releases its lazy file afterwards, or at its next start.
 * @throws as `refuseReaders`
 */
export async function freePath(directory: string, path: string): Promise<{ wasKept: boolean }> {
  await refuseReaders(directory, path);
  const wasKept = await exists(mountFilePath(directory, path, 'mount'));
  await removeMountFiles(directory, path);
  return { wasKept };
}

/** A mount can have readers after "umount -l", or in another namespace. @throws DaemonError DAEMON_MOUNT_LOCKED */
export async function refuseReaders(directory: string, path: string): Promise<void> {
  const lines = (await findMountReaders(directory, path)) ?? [];
  if (lines.length > 0)
    throw new DaemonError('DAEMON_MOUNT_LOCKED', `${path} is in use. End its readers first`, { details: { lines } });
}
