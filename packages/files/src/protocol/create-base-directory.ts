import { constants } from 'node:fs';
import { mkdir, open, readdir, stat } from 'node:fs/promises';
import type { FileHandle } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { errorCode } from '@quarry/runtime';

/** Nova's group takes files away. QEMU has another user, and opens lazy files below the directory. */
const MODE = 0o771;

/**
 * Creates `_base/quarry` for the user `uid`, with the group of `_base`. Creates a missing `_base` as Nova would.
 * Rejects with the system's error, also if Nova's `instances_path` is missing.
 */
export async function createBaseDirectory(baseDirectory: string, uid: number): Promise<void> {
  // Each directory gets its owner from its real parent, also if Nova's user exchanges the path meanwhile.
  await using instances = await open(dirname(baseDirectory), constants.O_DIRECTORY);
  const path = join(pathOf(instances, dirname(baseDirectory)), basename(baseDirectory));
  await stat(path).catch(async () => ensureDirectory(path, await instances.stat(), 0o755));
  await using base = await open(path, constants.O_DIRECTORY);
  await ensureDirectory(join(pathOf(base, path), 'quarry'), { uid, gid: (await base.stat()).gid }, MODE);
}

const pathOf = ({ fd }: FileHandle, path: string): string =>
  process.platform === 'linux' ? `/proc/self/fd/${fd}` : path;

/** Nova's user can replace each part of the path by a link. So root changes only a directory that is empty. */
export async function ensureDirectory(path: string, owner: { uid: number; gid: number }, mode: number): Promise<void> {
  await mkdir(path).catch((error: unknown) => {
    if (errorCode(error) !== 'EEXIST') throw error;
  });
  await using directory = await open(path, constants.O_DIRECTORY | constants.O_NOFOLLOW);
  if ((await readdir(pathOf(directory, path))).length > 0) return;
  const found = await directory.stat();
  if (found.uid !== owner.uid || found.gid !== owner.gid) await directory.chown(owner.uid, owner.gid);
  if ((found.mode & 0o777) !== mode) await directory.chmod(mode);
}
