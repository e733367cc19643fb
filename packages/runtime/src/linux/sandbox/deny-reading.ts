/** Landlock only supports allow rules, so a directory is protected by allowing every sibling along the path to it. */
import { readdir, realpath } from 'node:fs/promises';
import { basename, dirname, join, relative } from 'node:path';
import { errorCode } from '../../coded-error.ts';
import { readMounts, type Mount } from '../read-mounts.ts';
import { READ_FILE, REFER, restrictThread } from './landlock.ts';

interface Rule {
  readonly path: string;
  readonly rights: bigint;
}

const DIRECTORY_RIGHTS = READ_FILE | REFER;

/**
 * Prevents this thread and the programs it runs from reading any file below `directory`, including files created later.
 * File names and timestamps remain visible. The directories in `exceptions` remain readable if they exist now. Entries
 * created later in an ancestor of `directory` are also denied. All paths must be absolute.
 * @throws the errors of `restrictThread`, in which case no restriction is applied
 */
export async function denyReading(directory: string, exceptions: readonly string[]): Promise<void> {
  const denied = aliasesOf(await resolveLinks(directory), await readMounts());
  const siblingRules = await Promise.all([...new Set(denied.flatMap(parentsOf))].map(listRules));
  const excepted = (await Promise.all(exceptions.map(resolveLinks))).map((path) => ({
    path,
    rights: DIRECTORY_RIGHTS,
  }));
  const rules = [...siblingRules.flat(), ...excepted].filter(
    ({ path }) => !denied.some((each) => isWithin(each, path)),
  );
  restrictThread(DIRECTORY_RIGHTS, (grant) => {
    for (const { path, rights } of rules)
      try {
        grant(path, rights);
      } catch (error) {
        ignoreUnreachable(error);
      }
  });
}

/** Returns every path at which the directory is visible, including through bind mounts. */
function aliasesOf(path: string, mounts: readonly Mount[]): string[] {
  const aliases = [path];
  for (const above of mounts.filter((mount) => isWithin(path, mount.path))) {
    const inFileSystem = join(above.root, relative(above.path, path));
    const showing = mounts.filter(({ device, root }) => device === above.device && isWithin(inFileSystem, root));
    aliases.push(...showing.map((mount) => join(mount.path, relative(mount.root, inFileSystem))));
  }
  return aliases;
}

/** Returns a rule for each entry of a directory. Symlinks need no rule, because Landlock checks their targets. */
async function listRules(directory: string): Promise<Rule[]> {
  const entries = (await readdir(directory, { withFileTypes: true }).catch(ignoreUnreachable)) ?? [];
  return entries
    .filter((entry) => !entry.isSymbolicLink())
    .map((entry) => ({
      path: join(directory, entry.name),
      rights: entry.isDirectory() ? DIRECTORY_RIGHTS : READ_FILE,
    }));
}

/** Like realpath(3), but the trailing path components do not have to exist. */
async function resolveLinks(path: string): Promise<string> {
  return (await realpath(path).catch(ignoreUnreachable)) ?? join(await resolveLinks(dirname(path)), basename(path));
}

function parentsOf(path: string): string[] {
  return path === '/' ? [] : [dirname(path), ...parentsOf(dirname(path))];
}

function isWithin(path: string, directory: string): boolean {
  return join(path, '/').startsWith(join(directory, '/'));
}

function ignoreUnreachable(error: unknown): undefined {
  if (errorCode(error) !== 'ENOENT' && errorCode(error) !== 'EACCES') throw error;
}
