/**
 * `_base/quarry` belongs to Nova's user, like every name in it. An access control list lets the daemon list it, and write
 * the bytes of unfinished files. So the daemon cannot put a link there, and a `chown` takes nothing from it.
 */
import { constants, fstatSync, lstatSync } from 'node:fs';
import { mkdir, open, readdir, stat } from 'node:fs/promises';
import type { FileHandle } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { errorCode } from '@quarry/runtime';
import { setAcl } from '@quarry/runtime/linux';

/** QEMU has another user, and opens lazy files below the directory. */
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
 * Creates `_base/quarry` for the daemon with the user `uid`, or repairs its permissions. Creates a missing `_base` as Nova
 * would. Rejects with the system's error, also if Nova's `instances_path` is missing.
 */
export async function createBaseDirectory(baseDirectory: string, uid: number): Promise<void> {
  // Each directory gets its owner from its real parent, also if Nova's user exchanges the path meanwhile.
  await using instances = await open(dirname(baseDirectory), constants.O_DIRECTORY);
  const ofInstances = await instances.stat();
  const basePath = join(pathOf(instances, dirname(baseDirectory)), basename(baseDirectory));
  await stat(basePath).catch(() => ensureDirectory(basePath, ofInstances, 0o755));
  await using base = await open(basePath, constants.O_DIRECTORY);
  const nova = await base.stat();
  const path = join(pathOf(base, basePath), 'quarry');
  await using directory = await openOrCreate(path);
  const names = await readdir(pathOf(directory, path));
  // Nova's user can replace each part of the path by a link. So root changes only what is empty, or in Nova's tree.
  const isOfNova =
    nova.uid !== ROOT && nova.uid === ofInstances.uid && [nova.uid, uid].includes((await directory.stat()).uid);
  if (names.length > 0 && !isOfNova) return;
  if (uid !== ROOT && uid !== nova.uid) {
    setAcl(directory.fd, 'access', { mode: DIRECTORY_MODE, uid, permissions: READ_AND_ENTER });
    setAcl(directory.fd, 'default', { mode: PRIVATE_FILE_MODE, uid, permissions: READ_AND_WRITE });
    for (const name of names.filter((each) => each.includes('.')))
      await shareFile(join(pathOf(directory, path), name), nova, uid);
  }
  // `quarry fuse` changes names as the owner of this directory, and must not stay root.
  await setOwner(directory, { uid: nova.uid === ROOT ? uid : nova.uid, gid: nova.gid }, DIRECTORY_MODE);
}

/** Whether `createBaseDirectory` has succeeded for this directory. The mode is its last step. */
export async function isProvided(directory: string): Promise<boolean> {
  const found = await stat(directory).catch(() => undefined); // it is missing before the first start
  return found !== undefined && (found.mode & 0o777) === DIRECTORY_MODE;
}

/** A copy to a new disk drops the list of a file, and a `chmod` limits it. A base file (two names) needs none. */
async function shareFile(path: string, nova: Owner, uid: number): Promise<void> {
  // The writer may have removed the file meanwhile.
  await using file = await open(path, constants.O_NOFOLLOW | constants.O_NONBLOCK).catch(() => undefined);
  if (!file) return;
  // Nothing waits from here on. Otherwise the writer could take the file for `_base`, and check its mode too early.
  const found = fstatSync(file.fd);
  if (!found.isFile() || found.uid !== nova.uid) return;
  if (found.nlink > 1 && found.mode & OTHERS_READ) return;
  // The only name may be the one in `_base`. No name returns from there, so this test must come second.
  if (lstatSync(path, { throwIfNoEntry: false })?.ino !== found.ino) return;
  setAcl(file.fd, 'access', { mode: PRIVATE_FILE_MODE, uid, permissions: READ_AND_WRITE });
}

const pathOf = ({ fd }: FileHandle, path: string): string =>
  process.platform === 'linux' ? `/proc/self/fd/${fd}` : path;

/** Nova's user can replace each part of the path by a link. So root changes only a directory that is empty. */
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
