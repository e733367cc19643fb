/**
 * `_base/quarry` and every entry in it are owned by Nova's user. An ACL allows the daemon to list the directory and
 * write to incomplete files. As a result, the daemon cannot create links there, and a `chown` does not revoke its
 * access.
 */
import { constants, fstatSync, lstatSync } from 'node:fs';
import { mkdir, open, readdir, stat } from 'node:fs/promises';
import type { FileHandle } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { errorCode } from '@quarry/runtime';
import { setAcl } from '@quarry/runtime/linux';

/** World-searchable, because QEMU runs as a different user and opens lazy files below this directory. */
const DIRECTORY_MODE = 0o771;
const PRIVATE_FILE_MODE = 0o640;
const OTHERS_READ = 0o004;
const READ_AND_ENTER = 5;
const READ_AND_WRITE = 6;
const ROOT = 0;

interface Owner {
  readonly uid: number;
  readonly gid: number;
}

/**
 * Creates `_base/quarry` for a daemon running as `uid`, or fixes its permissions. Creates `_base` as Nova would if it
 * is missing. Rejects with the system error, for example if Nova's `instances_path` does not exist.
 */
export async function createBaseDirectory(baseDirectory: string, uid: number): Promise<void> {
  // Use open handles so that each directory inherits the owner of its real parent, even if Nova's user swaps the path
  // concurrently.
  await using instances = await open(dirname(baseDirectory), constants.O_DIRECTORY);
  const ofInstances = await instances.stat();
  const basePath = join(pathOf(instances, dirname(baseDirectory)), basename(baseDirectory));
  await stat(basePath).catch(() => ensureDirectory(basePath, ofInstances, 0o755));
  await using base = await open(basePath, constants.O_DIRECTORY);
  const nova = await base.stat();
  const path = join(pathOf(base, basePath), 'quarry');
  await using directory = await openOrCreate(path);
  const names = await readdir(pathOf(directory, path));
  // Nova's user can replace any path component with a symbolic link, so root modifies only a directory that is empty or
  // belongs to Nova's tree.
  const isOfNova =
    nova.uid !== ROOT && nova.uid === ofInstances.uid && [nova.uid, uid].includes((await directory.stat()).uid);
  if (names.length > 0 && !isOfNova) return;
  if (uid !== ROOT && uid !== nova.uid) {
    setAcl(directory.fd, 'access', { mode: DIRECTORY_MODE, uid, permissions: READ_AND_ENTER });
    setAcl(directory.fd, 'default', { mode: PRIVATE_FILE_MODE, uid, permissions: READ_AND_WRITE });
    for (const name of names.filter((each) => each.includes('.')))
      await shareFile(join(pathOf(directory, path), name), nova, uid);
  }
  // `quarry fuse` changes directory entries as this directory's owner, which must therefore not be root.
  await setOwner(directory, { uid: nova.uid === ROOT ? uid : nova.uid, gid: nova.gid }, DIRECTORY_MODE);
}

/** Whether `createBaseDirectory` has succeeded for this directory. Setting the mode is its last step. */
export async function isBaseDirectoryReady(directory: string): Promise<boolean> {
  const found = await stat(directory).catch(() => undefined); // missing before the first start
  return found !== undefined && (found.mode & 0o777) === DIRECTORY_MODE;
}

/**
 * Restores a file's ACL, which is lost if the file is copied to a new disk and is restricted by `chmod`. Skips base
 * files, which have two hard links and need no ACL.
 */
async function shareFile(path: string, nova: Owner, uid: number): Promise<void> {
  // The disk writer may have removed the file in the meantime.
  await using file = await open(path, constants.O_NOFOLLOW | constants.O_NONBLOCK).catch(() => undefined);
  if (!file) return;
  // Everything from here on is synchronous. Otherwise the disk writer could move the file into `_base` and check its
  // mode before the ACL changes it.
  const found = fstatSync(file.fd);
  if (!found.isFile() || found.uid !== nova.uid) return;
  if (found.nlink > 1 && found.mode & OTHERS_READ) return;
  // A link count of 1 can also mean that the file has already moved to `_base`, so check that it is still at `path`.
  // Files never move back, so this check must come after the link count check.
  if (lstatSync(path, { throwIfNoEntry: false })?.ino !== found.ino) return;
  setAcl(file.fd, 'access', { mode: PRIVATE_FILE_MODE, uid, permissions: READ_AND_WRITE });
}

const pathOf = ({ fd }: FileHandle, path: string): string =>
  process.platform === 'linux' ? `/proc/self/fd/${fd}` : path;

/**
 * Creates a directory with the given owner and mode. Nova's user can replace any path component with a symbolic link,
 * so root modifies the directory only if it is empty.
 */
export async function ensureDirectory(path: string, owner: Owner, mode: number): Promise<void> {
  await using directory = await openOrCreate(path);
  if ((await readdir(pathOf(directory, path))).length === 0) await setOwner(directory, owner, mode);
}

async function openOrCreate(path: string): Promise<FileHandle> {
  await mkdir(path).catch((error: unknown) => {
    if (errorCode(error) !== 'EEXIST') throw error;
  });
  return await open(path, constants.O_DIRECTORY | constants.O_NOFOLLOW);
}

async function setOwner(directory: FileHandle, { uid, gid }: Owner, mode: number): Promise<void> {
  const found = await directory.stat();
  if (found.uid !== uid || found.gid !== gid) await directory.chown(uid, gid);
  if ((found.mode & 0o777) !== mode) await directory.chmod(mode);
}
