/** Creates `_base/quarry`. Neither Nova's user nor the daemon's can do that, so the daemon's unit does it as root. */
import { execFile } from 'node:child_process';
import { constants } from 'node:fs';
import { mkdir, open, readlink, rm, stat, symlink } from 'node:fs/promises';
import { dirname } from 'node:path';
import { promisify } from 'node:util';
import { errorCode } from '@quarry/runtime';
import { exists, ownDirectoryIn } from './placer/instance-files.ts';

/** Nova's group takes files away. QEMU has another user, and opens lazy files below the directory. */
const MODE = 0o771;

/**
 * Creates the directory for the user `uid`, with the group of `_base`. Creates a missing `_base` as Nova would. Rejects
 * with the system's error, also if Nova's `instances_path` is missing.
 */
export async function createBaseDirectory(baseDirectory: string, uid: number): Promise<void> {
  const nova = await stat(dirname(baseDirectory));
  if (!(await exists(baseDirectory))) await ensureDirectory(baseDirectory, nova, 0o755);
  await ensureDirectory(ownDirectoryIn(baseDirectory), { uid, gid: (await stat(baseDirectory)).gid }, MODE);
}

async function ensureDirectory(path: string, owner: { uid: number; gid: number }, mode: number): Promise<void> {
  await mkdir(path).catch((error: unknown) => {
    if (errorCode(error) !== 'EEXIST') throw error;
  });
  // Nova's user can write the parent, so root follows no link here.
  await using directory = await open(path, constants.O_DIRECTORY | constants.O_NOFOLLOW);
  const found = await directory.stat();
  if (found.uid !== owner.uid || found.gid !== owner.gid) await directory.chown(owner.uid, owner.gid);
  if ((found.mode & 0o777) !== mode) await directory.chmod(mode);
}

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
  if ((await readlink(link).catch(() => undefined)) === directory) return;
  await rm(link, { force: true });
  await symlink(directory, link);
}
