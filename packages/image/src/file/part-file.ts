import type { Stats } from 'node:fs';
import { link, open, readdir, rename, statfs, unlink, type FileHandle } from 'node:fs/promises';
import { basename, dirname } from 'node:path';
import { digestHex } from '@quarry/content';
import { PAGE_BYTES } from '@quarry/runtime/direct-io';
import { createWriteBehind, errorCode, syncDirectory, type AbortOptions, type Random } from '@quarry/runtime';
import { createRangeCopier, hasReflinks, type RangeCopy } from '@quarry/runtime/linux';
import type { ImageError } from '../image-error.ts';
import { imageDefaults } from '../options.ts';
import { checkDestination, checkSpace, destinationExists, destinationFailure } from './destination.ts';

/** A temporary file that is moved to its destination only once it is complete. */
export interface PartFile {
  /** Writes at the given offset. Calls can run concurrently. */
  write(bytes: Uint8Array, offset: number): Promise<void>;
  /** Whether the file can share blocks with the files on `device`, which is a `dev` from stat(2). */
  canCloneFrom(device: number): Promise<boolean>;
  /** Clones ranges of other files, and copies what cannot be cloned. Calls must not overlap. */
  clone(copies: readonly RangeCopy[], options?: AbortOptions): Promise<void>;
  /** Syncs the file and moves it to its destination. */
  publish(options?: AbortOptions): Promise<void>;
  /** Removes the temporary file. Idempotent, does nothing after `publish`, and never rejects. */
  discard(): Promise<void>;
}

export interface PartFileOptions {
  readonly fileBytes: number;
  /** The number of bytes that will be written. The rest of the file remains sparse. */
  readonly dataBytes: number;
  readonly mayOverwrite: boolean;
  /** If false, the data is not synced, so a short-lived file may never reach the disk. Default: true. */
  readonly isDurable?: boolean | undefined;
}

/** NAME_MAX on all relevant file systems. */
const MAX_NAME_BYTES = 255;
const XFS_MAGIC = 0x5846_5342;
const RANDOM_BYTES = 6;
const MAX_PID_DIGITS = 7;
/** Names of the temporary files that this process is currently writing. */
const active = new Set<string>();

/**
 * Creates `.<name>.quarry-<pid>-<random>.part` next to the destination, as a sparse file of the full size. Also removes
 * temporary files that killed processes left behind for the same destination. When an existing file is replaced, its
 * owner and mode are preserved.
 * @throws ImageError IMAGE_DESTINATION_EXISTS, IMAGE_DESTINATION_UNUSABLE, IMAGE_NO_SPACE
 */
export async function createPartFile(
  deps: { readonly random: Random },
  destination: string,
  options: PartFileOptions,
): Promise<PartFile> {
  const replaced = await checkDestination(destination, options.mayOverwrite);
  const directory = dirname(destination);
  const prefix = partPrefix(basename(destination));
  const failed = (doing: string, cause: unknown): ImageError => destinationFailure(destination, doing, cause);
  await removeLeftovers(directory, prefix).catch((cause: unknown) => {
    throw failed('reading its directory', cause);
  });
  await checkSpace(destination, options.dataBytes);
  const random = Buffer.from(deps.random.bytes(RANDOM_BYTES)).toString('hex');
  const name = `${prefix}${process.pid}-${random}.part`;
  // Avoid `join`, which would resolve `symlink/..` to a different directory than the kernel does.
  const path = `${directory}/${name}`;
  active.add(name);
  let file: FileHandle | undefined;
  const discard = async (): Promise<void> => {
    await file?.close().catch(() => {}); // the contents are being discarded anyway
    file = undefined;
    if (!active.delete(name)) return;
    await unlink(path).catch(() => {}); // a later download removes the leftover file
  };
  try {
    file = await open(path, 'wx', replaced ? 0o600 : 0o666);
    await file.truncate(options.fileBytes);
  } catch (cause) {
    await discard();
    throw failed('creating a temporary file in its directory', cause);
  }
  const opened = file;
  const behind = options.isDurable === false ? undefined : createWriteBehind(file);
  const copier = createRangeCopier();
  if (replaced)
    await copyOwnerAndMode(opened, replaced).catch(async (cause: unknown) => {
      await discard();
      throw failed('preserving its owner and mode', cause);
    });
  return {
    async write(bytes, offset) {
      try {
        for (let at = 0; at < bytes.length;) {
          const length = Math.min(imageDefaults.writeBytes, bytes.length - at);
          const { bytesWritten } = await opened.write(bytes, at, length, offset + at);
          at += bytesWritten;
        }
        behind?.wrote(bytes.length);
      } catch (cause) {
        throw failed('writing', cause);
      }
    },
    canCloneFrom: async (device) =>
      (await opened.stat()).dev === device && (await statfs(directory)).type === XFS_MAGIC && hasReflinks(opened.fd),
    async clone(copies, { signal } = {}) {
      // A partial page at the end of the image would prevent the cloning of the entire run that precedes it.
      const isWhole = ({ length }: RangeCopy): boolean => length % PAGE_BYTES === 0;
      try {
        for (const some of Map.groupBy(copies.flatMap(splitTail), isWhole).values())
          await copier.copy(opened.fd, some, { signal });
      } catch (cause) {
        signal?.throwIfAborted();
        throw failed('writing', cause);
      }
    },
    async publish({ signal } = {}) {
      try {
        await behind?.settle();
        if (behind) await opened.sync();
        await opened.close();
        file = undefined;
        signal?.throwIfAborted();
        await moveIntoPlace(path, destination, options.mayOverwrite);
        active.delete(name);
        if (behind) await syncDirectory(directory);
      } catch (cause) {
        signal?.throwIfAborted();
        throw failed('moving the temporary file into place', cause);
      }
    },
    discard,
  };
}

function splitTail({ fd, position, length, to }: RangeCopy): RangeCopy[] {
  const whole = length - (length % PAGE_BYTES);
  return [
    { fd, position, length: whole, to },
    { fd, position: position + whole, length: length - whole, to: to + whole },
  ].filter((copy) => copy.length > 0);
}

/**
 * Returns the prefix for temporary file names. If the result would exceed NAME_MAX, a digest of the name is used
 * instead of the name.
 */
function partPrefix(name: string): string {
  const prefix = `.${name}.quarry-`;
  if (Buffer.byteLength(prefix) + MAX_PID_DIGITS + 1 + 2 * RANDOM_BYTES + '.part'.length <= MAX_NAME_BYTES)
    return prefix;
  return `.${digestHex(Buffer.from(name)).slice(0, 32)}.quarry-`;
}

async function copyOwnerAndMode(file: FileHandle, { uid, gid, mode }: Stats): Promise<void> {
  const own = await file.stat();
  if (own.uid !== uid || own.gid !== gid) await file.chown(uid, gid);
  await file.chmod(mode & 0o777);
}

async function removeLeftovers(directory: string, prefix: string): Promise<void> {
  for (const name of await readdir(directory)) {
    if (!name.startsWith(prefix) || !name.endsWith('.part') || active.has(name)) continue;
    const pid = Number(/^(\d+)-/.exec(name.slice(prefix.length))?.[1] ?? 0);
    if (pid !== process.pid && isRunning(pid)) continue;
    await unlink(`${directory}/${name}`).catch((cause: unknown) => {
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
 * Moves the temporary file to its destination. Unless overwriting is allowed, this uses `link`, which fails if the
 * destination was created in the meantime.
 */
async function moveIntoPlace(path: string, destination: string, mayOverwrite: boolean): Promise<void> {
  if (mayOverwrite) return rename(path, destination);
  try {
    await link(path, destination);
  } catch (cause) {
    const code = errorCode(cause);
    if (code === 'EEXIST') throw destinationExists(destination);
    if (code === 'EPERM' || code === 'ENOTSUP' || code === 'EOPNOTSUPP' || code === 'ENOSYS') {
      return rename(path, destination); // the file system does not support hard links
    }
    throw cause;
  }
  await unlink(path);
}
