import type { Stats } from 'node:fs';
import { link, open, readdir, rename, unlink, type FileHandle } from 'node:fs/promises';
import { basename, dirname } from 'node:path';
import { digestHex, isZero } from '@quarry/content';
import { createWriteBehind, errorCode, syncDirectory, type AbortOptions, type Random } from '@quarry/runtime';
import type { ImageError } from '../image-error.ts';
import { checkRoom, destinationExists, destinationFailure, findDestination } from './destination.ts';
import { pathIn } from './follow-links.ts';

/** A file that takes its name only when it is whole. */
export interface PartFile {
  /** Positional; calls may overlap. */
  write(bytes: Uint8Array, offset: number): Promise<void>;
  /**
   * Syncs the file and gives it its name. If it cannot get the owner of an old file, it is copied over that file. A
   * failure or an abort during this copy leaves the old file empty.
   */
  publish(options?: AbortOptions): Promise<void>;
  /** Removes the file; idempotent, does nothing after `publish`, never rejects. */
  discard(): Promise<void>;
}

export interface PartFileOptions {
  readonly fileBytes: number;
  /** Bytes that will be written. The rest of the file stays a hole. */
  readonly dataBytes: number;
  readonly mayOverwrite: boolean;
}

/** NAME_MAX of every file system that matters. */
const MAX_NAME_BYTES = 255;
const RANDOM_BYTES = 6;
const MAX_PID_DIGITS = 7;
const COPY_BYTES = 64 * 1024;
/** Unit of `Stats.blocks`. */
const STAT_BLOCK_BYTES = 512;
/** Names of the files that this process is writing. */
const active = new Set<string>();

/**
 * Creates `.<name>.quarry-<pid>-<random>.part` beside the destination, a hole of the full size. Removes the files that
 * killed runs left there for the same destination. A file that is replaced keeps its owner and mode, and a symbolic
 * link is followed.
 * @throws ImageError IMAGE_DESTINATION_EXISTS, IMAGE_DESTINATION_UNUSABLE, IMAGE_NO_SPACE
 */
export async function createPartFile(
  deps: { readonly random: Random },
  named: string,
  options: PartFileOptions,
): Promise<PartFile> {
  const { path: destination, replaced } = await findDestination(named, options.mayOverwrite);
  const directory = dirname(destination);
  const prefix = partPrefix(basename(destination));
  const failed = (doing: string, cause: unknown): ImageError => destinationFailure(destination, doing, cause);
  await removeLeftovers(directory, prefix).catch((cause: unknown) => {
    throw failed('reading its directory', cause);
  });
  await checkRoom(destination, options.dataBytes);
  const random = Buffer.from(deps.random.bytes(RANDOM_BYTES)).toString('hex');
  const name = `${prefix}${process.pid}-${random}.part`;
  const path = pathIn(directory, name);
  active.add(name);
  let file: FileHandle | undefined;
  const discard = async (): Promise<void> => {
    await file?.close().catch(() => {}); // the content is not needed
    file = undefined;
    if (!active.delete(name)) return;
    await unlink(path).catch(() => {}); // a later download deletes the leftover
  };
  try {
    file = await open(path, 'wx+');
    await file.truncate(options.fileBytes);
  } catch (cause) {
    await discard();
    throw failed('creating a temporary file in its directory', cause);
  }
  const opened = file;
  const behind = createWriteBehind(file);
  const mustKeepFile = replaced !== undefined && !(await takeOwner(opened, replaced));
  if (mustKeepFile) {
    // The image is copied over the old file at the end, so both need room.
    await checkRoom(destination, 2 * options.dataBytes - replaced.blocks * STAT_BLOCK_BYTES).catch(async (error) => {
      await discard();
      throw error;
    });
  }
  return {
    async write(bytes, offset) {
      try {
        for (let at = 0; at < bytes.length; ) {
          const { bytesWritten } = await opened.write(bytes, at, bytes.length - at, offset + at);
          at += bytesWritten;
        }
        behind.wrote(bytes.length);
      } catch (cause) {
        throw failed('writing', cause);
      }
    },
    async publish({ signal } = {}) {
      try {
        await behind.settle();
        signal?.throwIfAborted();
        if (mustKeepFile) {
          await unlink(path); // a process that is killed during the copy then leaves no second file
          active.delete(name);
          await using old = await openSameFile(destination, replaced);
          await copyInto(opened, old, options.fileBytes, { signal });
          return await discard();
        }
        await opened.sync();
        await opened.close();
        file = undefined;
        signal?.throwIfAborted();
        await takeName(path, destination, options.mayOverwrite);
        active.delete(name);
        await syncDirectory(directory);
      } catch (cause) {
        signal?.throwIfAborted();
        throw failed('moving the temporary file into its place', cause);
      }
    },
    discard,
  };
}

/** Where a name is too long to have ours around it, its digest stands for it. */
function partPrefix(name: string): string {
  const prefix = `.${name}.quarry-`;
  if (Buffer.byteLength(prefix) + MAX_PID_DIGITS + 1 + 2 * RANDOM_BYTES + '.part'.length <= MAX_NAME_BYTES)
    return prefix;
  return `.${digestHex(Buffer.from(name)).slice(0, 32)}.quarry-`;
}

/** False: the owner of the old file cannot be given to another file, so the old one has to be written itself. */
async function takeOwner(file: FileHandle, { uid, gid, mode }: Stats): Promise<boolean> {
  try {
    const own = await file.stat();
    if (own.uid !== uid || own.gid !== gid) await file.chown(uid, gid);
    await file.chmod(mode & 0o7777);
    return true;
  } catch {
    return false; // the caller then writes into the old file
  }
}

/** Another user may have put a link into the path during the download. */
async function openSameFile(path: string, expected: Stats): Promise<FileHandle> {
  const file = await open(path, 'r+');
  const { dev, ino } = await file.stat();
  if (dev === expected.dev && ino === expected.ino) return file;
  await file.close();
  throw new Error('another file has taken its place');
}

/**
 * Writes the whole image over the old file, which keeps its inode. Zeros become holes. The file has its full size only
 * at the end, and none if the copy fails, so that a part never looks like the whole image.
 */
async function copyInto(from: FileHandle, to: FileHandle, fileBytes: number, { signal }: AbortOptions): Promise<void> {
  try {
    await to.truncate(0);
    const buffer = Buffer.alloc(COPY_BYTES);
    for (let at = 0; at < fileBytes; ) {
      signal?.throwIfAborted();
      const { bytesRead } = await from.read(buffer, 0, COPY_BYTES, at);
      if (bytesRead === 0) throw new Error(`the new file has only ${at} of ${fileBytes} bytes`);
      const bytes = buffer.subarray(0, bytesRead);
      if (!isZero(bytes))
        for (let done = 0; done < bytesRead; )
          done += (await to.write(bytes, done, bytesRead - done, at + done)).bytesWritten;
      at += bytesRead;
    }
    await to.truncate(fileBytes);
    await to.sync();
  } catch (error) {
    await to.truncate(0).catch(() => {}); // the first error is more important
    throw error;
  }
}

async function removeLeftovers(directory: string, prefix: string): Promise<void> {
  for (const name of await readdir(directory)) {
    if (!name.startsWith(prefix) || !name.endsWith('.part') || active.has(name)) continue;
    const pid = Number(/^(\d+)-/.exec(name.slice(prefix.length))?.[1] ?? 0);
    if (pid !== process.pid && isRunning(pid)) continue;
    await unlink(pathIn(directory, name)).catch((cause: unknown) => {
      if (errorCode(cause) !== 'ENOENT') throw cause;
    });
  }
}

function isRunning(pid: number): boolean {
  if (pid === 0) return false;
  try {
    return process.kill(pid, 0);
  } catch (error) {
    return errorCode(error) === 'EPERM';
  }
}

/**
 * Without permission to overwrite, `link` makes the name: it fails if a file with this name was created in the
 * meantime.
 */
async function takeName(path: string, destination: string, mayOverwrite: boolean): Promise<void> {
  if (mayOverwrite) return rename(path, destination);
  try {
    await link(path, destination);
  } catch (cause) {
    const code = errorCode(cause);
    if (code === 'EEXIST') throw destinationExists(destination);
    if (code === 'EPERM' || code === 'ENOTSUP' || code === 'EOPNOTSUPP' || code === 'ENOSYS') {
      return rename(path, destination); // a file system without hard links
    }
    throw cause;
  }
  await unlink(path);
}
