/** Creates `_base/quarry`. The unit of the daemon does that as root, because the directory must exist at its start. */
import { readlink, rm, symlink } from 'node:fs/promises';
import { dirname } from 'node:path';
import { createBaseDirectory } from '@quarry/files/protocol';
import { exists, ownDirectoryIn } from './writer/instance-files.ts';
import { findUnfitFileSystem } from './writer/nova-config.ts';

/**
 * Creates the directory if base files are on, or if it exists: earlier lazy files must still become complete. Points
 * `link` to it. systemd follows the link, so `ReadWritePaths=` need not know `instances_path`. Does nothing on a
 * file system that cannot have base files of Quarry. `quarry doctor` reports that.
 */
export async function provideBaseDirectory(
  baseDirectory: string,
  { isOn, uid, link }: { readonly isOn: boolean; readonly uid: number; readonly link: string },
): Promise<void> {
  const directory = ownDirectoryIn(baseDirectory);
  if (!isOn && !(await exists(directory))) return;
  if ((await findUnfitFileSystem({ instancesPath: dirname(baseDirectory), baseDirectory })) !== undefined) return;
  await createBaseDirectory(baseDirectory, uid);
  if ((await readlink(link).catch(() => undefined)) === directory) return; // no link yet
  await rm(link, { force: true });
  await symlink(directory, link);
}
