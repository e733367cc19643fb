/** Creates `_base/quarry`. Neither Nova's user nor the daemon's can do that, so the daemon's unit does it as root. */
import { execFile } from 'node:child_process';
import { readlink, rm, symlink } from 'node:fs/promises';
import { promisify } from 'node:util';
import { createBaseDirectory } from '@quarry/files/protocol';
import { exists, ownDirectoryIn } from './placer/instance-files.ts';

/**
 * Creates the directory if base files are on, or if it exists: earlier lazy files must still become complete. Points
 * `link` to it. systemd follows the link, so `ReadWritePaths=` need not know `instances_path`.
 */
export async function provideBaseDirectory(
  baseDirectory: string,
  { isOn, user, link }: { readonly isOn: boolean; readonly user: string; readonly link: string },
): Promise<void> {
  const directory = ownDirectoryIn(baseDirectory);
  if (!isOn && !(await exists(directory))) return;
  const { stdout: uid } = await promisify(execFile)('id', ['-u', '--', user]);
  await createBaseDirectory(baseDirectory, Number(uid));
  if ((await readlink(link).catch(() => undefined)) === directory) return; // no link yet
  await rm(link, { force: true });
  await symlink(directory, link);
}
