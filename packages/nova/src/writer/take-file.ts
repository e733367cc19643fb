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
/**
 * How long to wait for the daemon to close a complete file. The daemon closes the file after its last read, which an
 * unshelve storm can delay.
 */
const CLOSING = { minPauseMs: 5, timeoutMs: 120_000 };

/**
 * Moves a complete file from the daemon, or creates a symlink to a lazy file, under the temporary (`unfinished`) name
 * in `_base`, and checks that Nova will detect it as raw. The caller must rename or delete that path, even after an
 * error.
 * @throws WriterError; system errors
 */
export async function takeFile(nova: NovaPaths, clock: Clock, file: BaseFile, { signal }: AbortOptions): Promise<void> {
  const files = baseFilesOf(nova, file.image);
  if (file.isLazy) await within(clock, FIRST_READ_MS, signal, (reading) => linkLazyFile(nova, file, files, reading));
  else await takeCompleteFile(nova, clock, file, { signal });
  await checkRaw(files.unfinished, { signal });
}

type NamedFile = Pick<BaseFile, 'name' | 'rawBytes'>;

/**
 * Moves a complete file to the temporary name and only then checks it, so that the daemon cannot swap the file after
 * the checks.
 */
async function takeCompleteFile(
  { baseDirectory }: NovaPaths,
  clock: Clock,
  file: BaseFile,
  { signal }: AbortOptions,
): Promise<void> {
  const { unfinished } = baseFilesOf({ baseDirectory }, file.image);
  if (!/^[.]?\w[\w.-]*$/.test(file.name)) throw badName(file.name);
  // Create the target first, because `rename` cannot replace a file with a directory. The disk writer therefore never
  // has to delete a directory tree in which the daemon could plant symlinks.
  await writeFile(unfinished, '', { flag: 'wx' });
  await rename(join(ownDirectoryIn(baseDirectory), file.name), unfinished);
  await checkFile(unfinished, file);
  await using opened = await open(unfinished, 'r');
  if ((await opened.stat()).uid !== process.geteuid?.()) throw refused(`${file.name} belongs to another user`);
  await checkMode(opened, file);
  // With a writable descriptor, the daemon could later write an image header that makes QEMU open another file.
  if (!(await waitWhile(clock, async () => isOpenForWriting(opened.fd), { ...CLOSING, signal })))
    throw refused(`${file.name} is still open for writing`);
  // Check again, because whoever had the file open for writing may have changed it before closing it.
  await checkMode(opened, file);
  await checkFile(unfinished, file);
  const now = new Date(clock.wallMs());
  // Reset the timestamps, because the file may have been in Quarry's cache for days and Nova deletes unused base files
  // by age.
  await opened.utimes(now, now);
  await opened.sync();
}

/**
 * Requires that nobody but the owner can write to the file. The file replaces Nova's download, which a later attempt by
 * Nova would open for writing and truncate. `PlacedBases.mark` removes the owner's write permission too.
 */
async function checkMode(opened: FileHandle, { name }: NamedFile): Promise<void> {
  if ((((await opened.stat()).mode & 0o7777) | 0o200) !== FILE_MODE) throw refused(`${name} has the wrong mode`);
}

/** Creates a symlink under the temporary name, after checking that the lazy file is readable. */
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
    const message = `cannot read the lazy file. Is quarry-fuse.service running? ${messageOf(error).trim()}`;
    throw new WriterError('WRITER_NO_LAZY_FILE', message);
  });
  if ((await realpath(path)) !== path) throw refused(`${path} resolves to a different file`);
  await checkFile(path, file);
  await symlink(target, unfinished);
}

async function checkFile(path: string, { name, rawBytes }: NamedFile): Promise<void> {
  const found = await lstat(path);
  if (!found.isFile() || found.size !== rawBytes) throw refused(`${name} is not a regular file of ${rawBytes} bytes`);
}

function badName(name: string): WriterError {
  return badRequest(`${JSON.stringify(name)} is not a valid base file name`);
}
