import { lstat, open, realpath, rename, symlink, writeFile, type FileHandle } from 'node:fs/promises';
import { join } from 'node:path';
import { isLazyName } from '@quarry/files/protocol';
import { messageOf, within } from '@quarry/runtime';
import type { AbortOptions, Clock } from '@quarry/runtime';
import { isOpenForWriting } from '@quarry/runtime/linux';
import { checkRaw, checkReadable } from './check-raw.ts';
import { baseFilesOf, FILE_MODE, lazyTargetOf, ownDirectoryIn, type BaseFiles } from './instance-files.ts';
import type { NovaPaths } from './instance-files.ts';
import { badRequest, WriterError, refused, type BaseFile } from './disk-writer.ts';
import { waitWhile } from './wait-while.ts';

/** Timeout for the first read of a lazy file. */
const FIRST_READ_MS = 20_000;
/** The daemon closes a complete file when its last read of the unfinished one has ended. A storm delays that. */
const CLOSING = { minPauseMs: 5, timeoutMs: 120_000 };

/**
 * Gives a file of the daemon, or a link to its lazy file, the unfinished name in `_base`, and checks that Nova takes it
 * for raw. The caller renames or deletes that name, also after an error.
 * @throws WriterError; the system's errors
 */
export async function takeFile(nova: NovaPaths, clock: Clock, file: BaseFile, { signal }: AbortOptions): Promise<void> {
  const files = baseFilesOf(nova, file.image);
  if (file.isLazy) await within(clock, FIRST_READ_MS, signal, (reading) => linkLazyFile(nova, file, files, reading));
  else await takeCompleteFile(nova, clock, file, { signal });
  await checkRaw(files.unfinished, { signal });
}

type NamedFile = Pick<BaseFile, 'name' | 'rawBytes'>;

/** Moves a complete file to the unfinished name. It is examined there, where the daemon cannot exchange it. */
async function takeCompleteFile(
  { baseDirectory }: NovaPaths,
  clock: Clock,
  file: BaseFile,
  { signal }: AbortOptions,
): Promise<void> {
  const { unfinished } = baseFilesOf({ baseDirectory }, file.image);
  if (!/^[.]?\w[\w.-]*$/.test(file.name)) throw badName(file.name);
  // A directory cannot replace a file. So the writer never has to delete a tree in which the daemon can plant links.
  await writeFile(unfinished, '', { flag: 'wx' });
  await rename(join(ownDirectoryIn(baseDirectory), file.name), unfinished);
  await checkFile(unfinished, file);
  await using opened = await open(unfinished, 'r');
  if ((await opened.stat()).uid !== process.geteuid?.()) throw refused(`${file.name} belongs to another user`);
  await checkMode(opened, file);
  // With a descriptor, the daemon could later write a header that makes QEMU open another file.
  if (!(await waitWhile(clock, async () => isOpenForWriting(opened.fd), { ...CLOSING, signal })))
    throw refused(`${file.name} is still open for writing`);
  // The last writer may have changed the file.
  await checkMode(opened, file);
  await checkFile(unfinished, file);
  const now = new Date(clock.wallMs());
  // Quarry's cache may have had the file for days, and Nova deletes unused base files by their age.
  await opened.utimes(now, now);
  await opened.sync();
}

/** Nova opens its download for writing. Other users than the owner must fail at that. For the owner, see `mark`. */
async function checkMode(opened: FileHandle, { name }: NamedFile): Promise<void> {
  if ((((await opened.stat()).mode & 0o7777) | 0o200) !== FILE_MODE) throw refused(`${name} has the wrong mode`);
}

/** Creates a link with the unfinished name, if the lazy file can be read. */
async function linkLazyFile(
  { baseDirectory }: NovaPaths,
  file: NamedFile,
  { unfinished }: BaseFiles,
  abortOptions: AbortOptions,
): Promise<void> {
  if (!isLazyName(file.name)) throw badName(file.name);
  const target = lazyTargetOf(file.name);
  const path = join(await realpath(baseDirectory), target);
  await checkReadable(path, abortOptions).catch((error: unknown) => {
    const message = `cannot read the lazy file. Does quarry-fuse.service run? ${messageOf(error).trim()}`;
    throw new WriterError('WRITER_NO_LAZY_FILE', message);
  });
  if ((await realpath(path)) !== path) throw refused(`${path} leads to another file`);
  await checkFile(path, file);
  await symlink(target, unfinished);
}

async function checkFile(path: string, { name, rawBytes }: NamedFile): Promise<void> {
  const found = await lstat(path);
  if (!found.isFile() || found.size !== rawBytes) throw refused(`${name} is not a regular file of ${rawBytes} bytes`);
}

function badName(name: string): WriterError {
  return badRequest(`${JSON.stringify(name)} is not the name of a base file`);
}
