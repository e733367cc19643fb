import { mkdir, open, readdir, statfs, unlink, type FileHandle } from 'node:fs/promises';
import { join } from 'node:path';
import { errorCode, type Logger } from '@quarry/runtime';
import { GatewayError } from './gateway-error.ts';

/**
 * Temporary disk storage for upload data that has not been ingested yet, and for a `ReservedResponse`. See `Backlog`.
 */
export interface Spool {
  /**
   * Creates a file for the next part of a stream. Resolves to undefined if no space is currently available.
   * @throws GatewayError GATEWAY_NO_SPOOL if the directory is unusable
   */
  create(): Promise<SpoolFile | undefined>;
}

/**
 * A file that is written once and read once, both sequentially. It is unlinked as soon as it has been opened, so it is
 * always cleaned up when the process exits. As a result, it shows up in `df` but not in `ls`.
 */
export interface SpoolFile {
  /** Remaining capacity of the file. The final append is allowed to exceed it. */
  capacityBytes(): number;
  unreadBytes(): number;
  /**
   * Appends the buffers to the file. Calls must not overlap.
   * @throws GatewayError GATEWAY_NO_SPOOL if the disk is full or fails
   */
  append(buffers: readonly Uint8Array[]): Promise<void>;
  /** Reads unread data into the start of `into` and resolves to the number of bytes read. Calls must not overlap. */
  read(into: Uint8Array): Promise<number>;
  /** Waits for pending calls, then frees the disk space. Must be called only once, and never rejects. */
  release(): Promise<void>;
}

export interface SpoolOptions {
  /** The spool directory. Created with mode 0700 if it does not exist. */
  readonly directory: string;
  /** Size of each spool file. Disk space is reserved and freed one file at a time, which works on every file system. */
  readonly fileBytes: number;
  /** Maximum combined size of all spool files. */
  readonly maxBytes: number;
  /** Fraction of the file system that must remain free, from 0 to 1. */
  readonly minFree: number;
  /** Space that must stay free in addition to `minFree`. */
  readonly reserveBytes: number;
}

const FILE_NAME = /^upload-\d+-\d+\.spool$/;

/**
 * Opens the spool directory and removes any files left behind by a killed process.
 * @throws GatewayError GATEWAY_NO_SPOOL if the directory is unusable
 */
export async function openSpool(
  { logger }: { readonly logger: Logger },
  { directory, fileBytes, maxBytes, minFree, reserveBytes }: SpoolOptions,
): Promise<Spool & { readonly usedBytes: number }> {
  let usedBytes = 0;
  let createdCount = 0;
  try {
    await mkdir(directory, { recursive: true, mode: 0o700 });
    for (const name of await readdir(directory)) if (FILE_NAME.test(name)) await unlink(join(directory, name));
  } catch (cause) {
    throw noSpool(`cannot use ${directory} as the directory for temporary files`, cause);
  }

  const openIfDiskHasSpace = async (): Promise<FileHandle | undefined> => {
    const { bavail, blocks, bsize } = await statfs(directory);
    if ((bavail - minFree * blocks) * bsize - fileBytes < reserveBytes) return undefined;
    const path = join(directory, `upload-${process.pid}-${createdCount++}.spool`);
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
      usedBytes += fileBytes; // reserve before the await, so concurrent calls cannot overcommit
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
      if (bytesRead === 0) throw new Error(`a temporary file was truncated (${readBytes} of ${writtenBytes} bytes)`);
      readBytes += bytesRead;
      return bytesRead;
    },
    release: () => release(handle),
  };
}

/** Writes all buffers, continuing after a short write, and resolves to the number of bytes written. */
async function writeAll(handle: FileHandle, buffers: readonly Uint8Array[], position: number): Promise<number> {
  const bytes = buffers.reduce((sum, { length }) => sum + length, 0);
  let { bytesWritten: done } = await handle.writev(buffers, position);
  if (done === bytes) return bytes;
  const all = Buffer.concat(buffers); // short writes are rare (nearly full disk), so a copy is fine
  while (done < bytes) done += (await handle.write(all, done, bytes - done, position + done)).bytesWritten;
  return bytes;
}

function noSpool(failure: string, cause: unknown): GatewayError {
  const message = `${failure} (${errorCode(cause)}). Check the owner and the free space of Quarry's data directory`;
  return new GatewayError('GATEWAY_NO_SPOOL', message, { cause });
}
