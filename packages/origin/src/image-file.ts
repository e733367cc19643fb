import { constants } from 'node:fs';
import { open, realpath, type FileHandle } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import type { ByteRange, OriginImage } from '@quarry/content';
import { allocateBlock, errorCode, fileState, inForeignDirectory, type BufferPool } from '@quarry/runtime';
import type { Call } from './call-scope.ts';
import { originDefaults, OriginError } from './options.ts';

export interface ImageFileState {
  readonly imageBytes: number;
  /** Derived from the file's inode, size and modification time. */
  readonly version: string;
  /** Modification time in Unix milliseconds. */
  readonly writtenAtMs: number;
}

interface OpenFile {
  readonly directory: string;
  readonly handle: FileHandle;
}

export interface ImageFile extends ImageFileState, OpenFile {}

/**
 * Like `call.wait`, but for a system call in `directory`. If the caller gives up first, the system call is never
 * started.
 */
export async function waitIn<T>(directory: string, work: () => Promise<T>, what: string, call: Call): Promise<T> {
  const givenUp = new AbortController();
  try {
    return await call.wait(inForeignDirectory(directory, work, givenUp), what);
  } catch (error) {
    givenUp.abort(error);
    throw error;
  }
}

/** Closes the file and never rejects. If the file system hangs, the close completes in the background. */
export async function closeImageFile({ directory, handle }: OpenFile, call: Call): Promise<void> {
  const closed = inForeignDirectory(directory, () => handle.close());
  await call.wait(closed, directory).catch(() => {}); // the file was only read, so nothing is lost
}

const ABSENT = new Set(['ENOENT', 'ENOTDIR', 'ELOOP', 'ENAMETOOLONG', 'ENXIO', 'EISDIR']);

/**
 * Opens a regular file located directly in `directory`. `name` must not contain a path separator. A symbolic link must
 * point to a file in the same directory, because otherwise anyone with write access there could publish any file on
 * this host.
 * @throws OriginError ORIGIN_NOT_FOUND, ORIGIN_FORBIDDEN, ORIGIN_UNAVAILABLE
 */
export async function openImageFile(directory: string, name: string, call: Call): Promise<ImageFile> {
  const details = { directory, name };
  const what = join(directory, name);
  let root: string;
  try {
    root = await waitIn(directory, () => realpath(directory), what, call);
  } catch (cause) {
    if (errorCode(cause) !== 'ENOENT') throw fileError(cause, directory, { directory });
    // The directory itself is missing, which is retryable because its file system might be mounted later.
    const message = `the directory ${directory} does not exist. Check that it is mounted`;
    throw new OriginError('ORIGIN_UNAVAILABLE', message, { details: { directory }, cause, canRetry: true });
  }
  let opening: Promise<FileHandle> | undefined;
  try {
    const path = await waitIn(directory, () => realpath(join(root, name)), what, call);
    if (dirname(path) !== root) {
      throw new OriginError(
        'ORIGIN_NOT_FOUND',
        `${what} is a link to a file outside the directory. Move the file into the directory, or specify the target file directly`,
        { details },
      );
    }
    // Without O_NONBLOCK, opening a FIFO would block until it has a writer.
    const flags = constants.O_RDONLY | constants.O_NOFOLLOW | constants.O_NONBLOCK;
    const file = { directory, handle: await waitIn(directory, () => (opening = open(path, flags)), what, call) };
    return { ...file, ...(await stateOf(file, what, call)) };
  } catch (cause) {
    opening?.then((handle) => closeImageFile({ directory, handle }, call)).catch(() => {}); // a failed open has no fd
    throw call.signal.aborted ? call.signal.reason : fileError(cause, what, details);
  }
}

/**
 * Reads a range and then closes the file. Takes its buffers from `pool` if one is given.
 * @throws OriginError ORIGIN_CHANGED, ORIGIN_TRUNCATED, ORIGIN_STALLED, ORIGIN_UNAVAILABLE
 */
export async function* readImageFile(
  file: ImageFile,
  image: OriginImage,
  { offset, length }: ByteRange,
  call: Call,
  pool?: BufferPool,
): AsyncGenerator<Uint8Array, void, undefined> {
  const { directory, handle, imageBytes, version } = file;
  const what = `reading image ${image.ref}`;
  const details = { ref: image.ref, imageBytes };
  const end = offset + length;
  let isReading = false;
  try {
    for (let at = offset; at < end;) {
      call.signal.throwIfAborted();
      const buffer = pool?.take() ?? allocateBlock(Math.min(originDefaults.fileBufferBytes, end - at));
      const read = () => handle.read(buffer, 0, Math.min(buffer.length, end - at), at);
      isReading = true;
      const { bytesRead } = await waitIn(directory, read, what, call);
      isReading = false;
      if (bytesRead === 0) {
        throw new OriginError(
          'ORIGIN_TRUNCATED',
          `${what}: the file was truncated while Quarry was reading it (${at} of ${imageBytes} bytes)`,
          {
            details: { ...details, at },
          },
        );
      }
      at += bytesRead;
      yield bytesRead === buffer.length ? buffer : buffer.subarray(0, bytesRead);
    }
    // If the file changed during the read, the data could be a mix of both versions.
    if ((await stateOf(file, what, call)).version !== version) {
      throw new OriginError(
        'ORIGIN_CHANGED',
        `${what}: another program modified the file while Quarry was reading it`,
        {
          details,
        },
      );
    }
  } catch (cause) {
    throw call.signal.aborted ? call.signal.reason : fileError(cause, what, details);
  } finally {
    const closed = closeImageFile(file, call);
    // Do not wait for the close if a read is still pending, because a read that hangs in the kernel also blocks the
    // close.
    if (!isReading) await closed;
  }
}

async function stateOf({ directory, handle }: OpenFile, what: string, call: Call): Promise<ImageFileState> {
  const stat = await waitIn(directory, () => handle.stat({ bigint: true }), what, call);
  if (!stat.isFile()) throw new OriginError('ORIGIN_NOT_FOUND', `${what} is not a regular file`);
  return { imageBytes: Number(stat.size), version: fileState(stat), writtenAtMs: Number(stat.mtimeMs) };
}

function fileError(cause: unknown, what: string, details: Readonly<Record<string, unknown>>): unknown {
  const code = errorCode(cause);
  if (cause instanceof OriginError || code === undefined || !/^E[A-Z0-9]+$/.test(code)) return cause;
  if (ABSENT.has(code)) return new OriginError('ORIGIN_NOT_FOUND', `${what} does not exist`, { details, cause });
  if (code === 'EACCES' || code === 'EPERM') {
    const message = `the user that runs Quarry is not allowed to read ${what}. Check its owner and mode`;
    return new OriginError('ORIGIN_FORBIDDEN', message, { details, cause });
  }
  const message = `cannot read ${what} (${code}). Check the disk and the system log`;
  return new OriginError('ORIGIN_UNAVAILABLE', message, { details, cause, canRetry: true });
}

/** @throws TypeError if the range is not within the image */
export function rangeOf(
  image: OriginImage,
  options: { readonly offset?: number | undefined; readonly length?: number | undefined },
): ByteRange {
  const { offset = 0, length = image.imageBytes - offset } = options;
  if (!Number.isSafeInteger(offset) || !Number.isSafeInteger(length) || offset < 0 || length < 0)
    throw new TypeError(`invalid range for image ${image.ref}: ${length} bytes at offset ${offset}`);
  if (offset + length > image.imageBytes)
    throw new TypeError(
      `the range of ${length} bytes at offset ${offset} extends past the end of image ${image.ref} (${image.imageBytes} bytes)`,
    );
  return { offset, length };
}
