import { mkdir, open, readdir, statfs, unlink, type FileHandle } from 'node:fs/promises';
import { join } from 'node:path';
import { errorCode, type Logger } from '@quarry/runtime';
import { GatewayError } from './gateway-error.ts';

/** Temporary files for an upload that is ahead of its ingest, and for a `ReservedAnswer`. See `Backlog`. */
export interface Spool {
  /**
   * Creates a file for one part of a stream. Resolves to undefined if there is no room now.
   * @throws GatewayError GATEWAY_NO_SPOOL if the directory cannot be used
   */
  create(): Promise<SpoolFile | undefined>;
}

/**
 * A file that is written once and read once, both in order. It is deleted as soon as it is open, so that it disappears
 * with its process in any case. `ls` does not show it, `df` does.
 */
export interface SpoolFile {
  /** Bytes that the file still takes. The last append may exceed them. */
  capacityBytes(): number;
  unreadBytes(): number;
  /**
   * Calls must not overlap.
   * @throws GatewayError GATEWAY_NO_SPOOL if the disk is full or fails
   */
  append(buffers: readonly Uint8Array[]): Promise<void>;
  /** Reads some of the unread bytes into the start of `into`. Resolves to their number. Calls must not overlap. */
  read(into: Uint8Array): Promise<number>;
  /** Waits for running calls, and frees the disk space. Call it once. It never rejects. */
  release(): Promise<void>;
}

export interface SpoolOptions {
  /** Created with mode 0700 if it is missing. */
  readonly directory: string;
  /** Size of one file. Disk space is taken and freed in these steps, which works on every file system. */
  readonly fileBytes: number;
  /** Maximum disk space of all files together. */
  readonly maxBytes: number;
  /** Part of the file system that must stay free, from 0 to 1. */
  readonly minFree: number;
  /** Space that must stay free in addition to `minFree`. */
  readonly reserveBytes: number;
}

const FILE_NAME = /^upload-\d+-\d+\.spool$/;

/**
 * Opens the directory and removes files that a killed process left behind.
 * @throws GatewayError GATEWAY_NO_SPOOL if the directory cannot be used
 */
export async function openSpool(
  { logger }: { readonly logger: Logger },
  { directory, fileBytes, maxBytes, minFree, reserveBytes }: SpoolOptions,
): Promise<Spool & { readonly usedBytes: number }> {
  let usedBytes = 0;
  let made = 0;
  try {
    await mkdir(directory, { recursive: true, mode: 0o700 });
    for (const name of await readdir(directory)) if (FILE_NAME.test(name)) await unlink(join(directory, name));
  } catch (cause) {
    throw noSpool(`cannot use the directory for temporary files, ${directory}`, cause);
  }

  const openIfDiskHasSpace = async (): Promise<FileHandle | undefined> => {
    const { bavail, blocks, bsize } = await statfs(directory);
    if ((bavail - minFree * blocks) * bsize - fileBytes < reserveBytes) return undefined;
    const path = join(directory, `upload-${process.pid}-${made++}.spool`);
    const handle = await open(path, 'wx+', 0o600);
    try {
      await unlink(path);
    } catch (error) {
      await handle.close();
      throw error;
    }
    return handle;
  };
  const release = async (handle: FileHandle): Promise<void> => {
    await handle.close().catch((error: unknown) => {
      logger.warn('cannot close a temporary file', { code: errorCode(error) });
    });
    usedBytes -= fileBytes;
  };

  return {
    get usedBytes() {
      return usedBytes;
    },
    async create() {
      if (usedBytes + fileBytes > maxBytes) return undefined;
      usedBytes += fileBytes; // before the await, so that two files cannot reserve the same space
      let handle: FileHandle | undefined;
      try {
        handle = await openIfDiskHasSpace();
        return handle && createSpoolFile(handle, fileBytes, release);
      } catch (cause) {
        throw noSpool(`cannot create a file in ${directory}`, cause);
      } finally {
        if (!handle) usedBytes -= fileBytes;
      }
    },
  };
}

function createSpoolFile(
  handle: FileHandle,
  fileBytes: number,
  release: (handle: FileHandle) => Promise<void>,
): SpoolFile {
  let writtenBytes = 0;
  let readBytes = 0;
  return {
    capacityBytes: () => Math.max(0, fileBytes - writtenBytes),
    unreadBytes: () => writtenBytes - readBytes,
    async append(buffers) {
      writtenBytes += await writeAll(handle, buffers, writtenBytes).catch((cause: unknown) => {
        throw noSpool('cannot write a temporary file', cause);
      });
    },
    async read(into) {
      const length = Math.min(into.length, writtenBytes - readBytes);
      const { bytesRead } = await handle.read(into, 0, length, readBytes);
      if (bytesRead === 0) throw new Error(`a temporary file became shorter (${readBytes} of ${writtenBytes} bytes)`);
      readBytes += bytesRead;
      return bytesRead;
    },
    release: () => release(handle),
  };
}

/** Resolves to the number of bytes. */
async function writeAll(handle: FileHandle, buffers: readonly Uint8Array[], position: number): Promise<number> {
  const bytes = buffers.reduce((sum, { length }) => sum + length, 0);
  let { bytesWritten: done } = await handle.writev(buffers, position);
  if (done === bytes) return bytes;
  const all = Buffer.concat(buffers); // a short write is rare: the disk is nearly full
  while (done < bytes) done += (await handle.write(all, done, bytes - done, position + done)).bytesWritten;
  return bytes;
}

function noSpool(failure: string, cause: unknown): GatewayError {
  const message = `${failure} (${errorCode(cause)}). Check the owner and the free space of Quarry's data directory`;
  return new GatewayError('GATEWAY_NO_SPOOL', message, { cause });
}
