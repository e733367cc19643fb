/** Crash-safe storage for small files. */
import { access, copyFile, open, readFile, rename, rm, writeFile } from 'node:fs/promises';
import { dirname } from 'node:path';
import { errorCode } from './coded-error.ts';
import { syncDirectory } from './files.ts';
import { salvageJson } from './salvage-json.ts';

/**
 * Atomically replaces a file, so that a crash leaves either the old or the new content. Resolves once the new content
 * is durable. `owner` sets the file's user and group, if they should differ from this process's.
 */
export async function replaceFile(
  path: string,
  content: string | Uint8Array | Iterable<Uint8Array>,
  {
    mode = 0o600,
    owner,
  }: { readonly mode?: number; readonly owner?: { readonly uid: number; readonly gid: number } } = {},
): Promise<void> {
  const tempPath = `${path}.new`;
  await rm(tempPath, { force: true });
  await using file = await open(tempPath, 'wx', mode);
  if (mode !== 0o600) await file.chmod(mode); // override the umask
  if (owner) await file.chown(owner.uid, owner.gid);
  await writeFile(file, content);
  await file.sync();
  await rename(tempPath, path);
  await syncDirectory(dirname(path));
}

type Damage = {
  readonly path: string;
  /** Where the original file is kept. */
  readonly aside: string;
  readonly error: unknown;
  /** Whether only some entries were unreadable, and the others are still in use. */
  readonly isPartial: boolean;
};

/**
 * Reads a nonessential state file. Resolves to undefined if it is missing or corrupt. If only some entries are
 * unreadable, it resolves to the others. In both cases, the original is kept aside and reported to `onDamaged`.
 */
export async function readSaved<T>(
  path: string,
  parse: (text: string) => T,
  onDamaged: (details: Damage) => void,
): Promise<T | undefined> {
  let text = '';
  try {
    text = new TextDecoder().decode(await readFile(path));
    return parse(text);
  } catch (error) {
    if (errorCode(error) === 'ENOENT') return undefined;
    const aside = `${path}.damaged`;
    const salvaged = salvageJson(text, parse);
    const isPartial = salvaged !== undefined;
    await (isPartial ? copyFile : rename)(path, aside).catch(() => {}); // the next write replaces the file anyway
    onDamaged({ path, aside, error, isPartial });
    return salvaged;
  }
}

export function exists(path: string): Promise<boolean> {
  return access(path).then(
    () => true,
    () => false, // treat an inaccessible path as missing
  );
}
