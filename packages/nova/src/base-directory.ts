/**
 * Creates `_base/quarry`. The daemon's systemd unit does this as root, because the directory must exist before the
 * daemon starts.
 */
import { readlink, rm, symlink } from 'node:fs/promises';
import { dirname } from 'node:path';
import { createBaseDirectory } from '@quarry/files/protocol';
import { exists, ownDirectoryIn } from './writer/instance-files.ts';
import { findUnsupportedFileSystem } from './writer/nova-config.ts';

/**
 * Creates the directory and points `link` at it. systemd follows the link, so `ReadWritePaths=` does not need to know
 * `instances_path`. If the directory already exists, it is set up even when base files are disabled, because earlier
 * lazy files must still finish downloading.
 *
 * Does nothing on a file system that cannot hold Quarry's base files. `quarry doctor` reports that case.
 */
export async function provideBaseDirectory(
  baseDirectory: string,
  { isOn, uid, link }: { readonly isOn: boolean; readonly uid: number; readonly link: string },
): Promise<void> {
  const directory = ownDirectoryIn(baseDirectory);
  if (!isOn && !(await exists(directory))) return;
  if ((await findUnsupportedFileSystem({ instancesPath: dirname(baseDirectory), baseDirectory })) !== undefined) return;
  await createBaseDirectory(baseDirectory, uid);
  if ((await readlink(link).catch(() => undefined)) === directory) return; // the link may not exist yet
  await rm(link, { force: true });
  await symlink(directory, link);
}
