import { constants } from 'node:fs';
import { mkdir, open, readdir, statfs, unlink, type FileHandle } from 'node:fs/promises';
import { join } from 'node:path';
import { allocateBlock, errorCode, formatBytes, type BufferPool, type Logger } from '@quarry/runtime';
import { GatewayError } from './gateway-error.ts';

/** Temporary files for images that pass the gateway faster than this host stores them. See `Tee`. */
export interface Spool {
  /**
   * Creates the file for one image.
   * @throws GatewayError GATEWAY_NO_SPOOL if there is no space
   */
  create(): Promise<SpoolFile>;
}

/**
 * The bytes of one image. The file is deleted as soon as it is open, so that it disappears with its process in any
 * case. `ls` does not show it, `df` does.
 */
export interface SpoolFile {
  /**
   * Appends data. Calls must not overlap.
   * @throws GatewayError GATEWAY_NO_SPOOL if the disk is full or fails. Earlier data can still be read.
   */
  append(buffers: readonly Uint8Array[]): Promise<void>;
  /** Marks the file as complete, so that readers end after its last byte. */
  end(): void;
  /** Marks the file as incomplete. Readers reject with `reason`. */
  fail(reason: unknown): void;
  /**
   * Reads from the first byte, and waits for data that is not written yet. Several readers may run at once. With a
   * `pool`, large buffers come from it, and the reader may give them back.
   */
  read(pool?: BufferPool): AsyncGenerator<Uint8Array, void, undefined>;
  /** Waits for running reads, then frees the disk space. Unfinished readers reject. */
  release(): Promise<void>;
}

export interface SpoolOptions {
  /** Created with mode 0700 if it is missing. */
  readonly directory: string;
  /** Maximum disk space of all files together. */
  readonly maxBytes: number;
  /** Space that must stay free on the file system. */
  readonly reserveBytes: number;
}

/** Bytes per read from a file. */
export const READ_BYTES: number = 2 ** 20;
/** A file reserves disk space in steps of this size. */
const RESERVATION_BYTES = 16 * 2 ** 20;
const FILE_NAME = /^upload-\d+-\d+\.spool$/;

/**
 * Opens the directory and removes files that a killed process left behind.
 * @throws GatewayError GATEWAY_NO_SPOOL if the directory cannot be used
 */
export async function openSpool(
  { logger }: { readonly logger: Logger },
  { directory, maxBytes, reserveBytes }: SpoolOptions,
): Promise<Spool & { readonly usedBytes: number }> {
  let usedBytes = 0;
  let writtenBytes = 0;
  let made = 0;
  try {
    await mkdir(directory, { recursive: true, mode: 0o700 });
    for (const name of await readdir(directory)) if (FILE_NAME.test(name)) await unlink(join(directory, name));
  } catch (cause) {
    throw noSpool(
      `cannot use the directory for temporary files, ${directory} (${errorCode(cause)}). The user of Quarry must own it`,
      cause,
    );
  }

  const reserve = async (bytes: number): Promise<void> => {
    usedBytes += bytes; // before the await, so that two files cannot reserve the same space
    try {
      if (usedBytes > maxBytes) {
        throw noSpool(`images that wait to be stored use all of the ${formatBytes(maxBytes)} for temporary files`);
      }
      const { bavail, bsize } = await statfs(directory).catch((cause: unknown) => {
        throw noSpool(`cannot read the free space of ${directory} (${errorCode(cause)})`, cause);
      });
      const promisedBytes = usedBytes - writtenBytes; // reserved by all files, but not written yet
      if (bavail * bsize - promisedBytes < reserveBytes) {
        const message = `${directory} has ${formatBytes(bavail * bsize)} free, but temporary files need ${formatBytes(promisedBytes)}, and ${formatBytes(reserveBytes)} are reserved. Free some space`;
        throw noSpool(message);
      }
    } catch (error) {
      usedBytes -= bytes;
      throw error;
    }
  };

  return {
    get usedBytes() {
      return usedBytes;
    },
    async create() {
      await reserve(0); // fails if the disk is full already
      const path = join(directory, `upload-${process.pid}-${made++}.spool`);
      try {
        const flags = constants.O_RDWR | constants.O_CREAT | constants.O_EXCL;
        const handle = await open(path, flags, 0o600);
        await unlink(path);
        return createSpoolFile(handle, {
          reserve,
          wrote(bytes) {
            writtenBytes += bytes;
          },
          giveBack(reserved, written) {
            usedBytes -= reserved;
            writtenBytes -= written;
          },
          logger,
        });
      } catch (cause) {
        throw noSpool(
          `cannot create a file in ${directory} (${errorCode(cause)}). Check its owner and its free space`,
          cause,
        );
      }
    },
  };
}

interface DiskSpace {
  reserve(bytes: number): Promise<void>;
  wrote(bytes: number): void;
  giveBack(reservedBytes: number, writtenBytes: number): void;
  readonly logger: Logger;
}

function createSpoolFile(handle: FileHandle, space: DiskSpace): SpoolFile {
  let reservedBytes = 0;
  let writtenBytes = 0;
  let hasEnded = false;
  let failed: { readonly reason: unknown } | undefined;
  let isReleased = false;
  let reads = 0;
  const waiting = new Set<() => void>();
  const wakeAll = (): void => {
    for (const wake of waiting) wake();
    waiting.clear();
  };
  const changed = (): Promise<void> => new Promise((resolve) => waiting.add(resolve));

  const readAt = async (at: number, pool: BufferPool | undefined): Promise<Uint8Array> => {
    reads += 1;
    try {
      const length = Math.min(pool?.bufferBytes ?? READ_BYTES, writtenBytes - at);
      // Readers limit their memory by the length of the data, so a short read must not hold a large buffer.
      const buffer = pool && length >= pool.bufferBytes / 4 ? pool.take() : allocateBlock(length);
      const { bytesRead } = await handle.read(buffer, 0, length, at);
      if (bytesRead === 0) throw new Error(`a temporary file became shorter (${at} of ${writtenBytes} bytes)`);
      return buffer.subarray(0, bytesRead);
    } finally {
      reads -= 1;
      if (isReleased) wakeAll();
    }
  };

  return {
    async append(buffers) {
      const bytes = buffers.reduce((sum, { length }) => sum + length, 0);
      if (writtenBytes + bytes > reservedBytes) {
        const more = Math.max(RESERVATION_BYTES, bytes);
        await space.reserve(more);
        reservedBytes += more;
      }
      await writeAll(handle, buffers, writtenBytes).catch((cause: unknown) => {
        throw noSpool(
          `writing a temporary file failed after ${formatBytes(writtenBytes)} (${errorCode(cause)})`,
          cause,
        );
      });
      writtenBytes += bytes;
      space.wrote(bytes);
      wakeAll();
    },
    end() {
      hasEnded = true;
      wakeAll();
    },
    fail(reason) {
      failed ??= { reason };
      wakeAll();
    },
    async *read(pool) {
      for (let at = 0; ; ) {
        if (failed) throw failed.reason;
        if (at < writtenBytes) {
          const bytes = await readAt(at, pool);
          at += bytes.length;
          yield bytes;
        } else if (hasEnded) return;
        else await changed();
      }
    },
    async release() {
      if (isReleased) return;
      isReleased = true;
      failed ??= { reason: new GatewayError('GATEWAY_NO_SPOOL', 'the temporary file was deleted') };
      wakeAll();
      while (reads > 0) await changed();
      await handle.close().catch((error: unknown) => {
        space.logger.warn('cannot close a temporary file', { code: errorCode(error) });
      });
      space.giveBack(reservedBytes, writtenBytes);
    },
  };
}

async function writeAll(handle: FileHandle, buffers: readonly Uint8Array[], position: number): Promise<void> {
  const bytes = buffers.reduce((sum, { length }) => sum + length, 0);
  let { bytesWritten: done } = await handle.writev(buffers, position);
  if (done === bytes) return;
  const all = Buffer.concat(buffers); // a short write is rare: the disk is nearly full
  while (done < bytes) done += (await handle.write(all, done, bytes - done, position + done)).bytesWritten;
}

function noSpool(message: string, cause?: unknown): GatewayError {
  return new GatewayError('GATEWAY_NO_SPOOL', message, { cause });
}
