/** Where `quarry fetch` writes an image: a file, a block device, or a stream such as standard output. */
import { constants, fdatasync, fstatSync } from 'node:fs';
import { open } from 'node:fs/promises';
import type { FileHandle } from 'node:fs/promises';
import { promisify } from 'node:util';
import { createPartFile, findDestination, followDestination, ImageError, statDestination } from '@quarry/image';
import type { PartFile } from '@quarry/image';
import { createWriteBehind, formatBytes, messageOf, systemRandom, type AbortOptions } from '@quarry/runtime';
import type { ImageSize } from '../common/call-types.ts';

export interface ImageTarget {
  /** Whether `discard` undoes all writes. */
  readonly isTemporary: boolean;
  /**
   * Called before the first byte, and again if another version of the image is sent instead. Rejects if there is no
   * room.
   */
  readonly onFound: (size: ImageSize) => Promise<void>;
  /** Called in order. Bytes that are left out are zeros. */
  readonly onData: (bytes: Uint8Array, offset: number) => Promise<void>;
  /** The image is whole: fills up its end, waits for the disk, and gives a file its name. */
  finish(options?: AbortOptions): Promise<void>;
  /** After a failure: removes an unfinished file. Does nothing after `finish`. */
  discard(): Promise<void>;
}

/** Writes to a stream, for example standard output. Resolves when the stream takes more. */
type WriteOut = (bytes: Uint8Array) => Promise<void>;

const STDOUT = 1;
const zeros = new Uint8Array(2 ** 20);

/**
 * The command writes the image itself, because the daemon may have its own /tmp and other permissions than the user.
 * @throws ImageError IMAGE_DESTINATION_EXISTS, IMAGE_DESTINATION_UNUSABLE, IMAGE_NO_SPACE
 */
export async function openImageTarget(
  destination: string,
  options: { readonly mayOverwrite: boolean; readonly writeOut: WriteOut },
): Promise<ImageTarget> {
  if (destination === '-') {
    const target = streamTarget('standard output', { write: options.writeOut, end: syncStandardOutput });
    return { ...target, discard: async () => {} };
  }
  const found = await statDestination(destination);
  if (found?.isBlockDevice()) return await deviceTarget(destination, options.mayOverwrite);
  if (found?.isCharacterDevice() || found?.isFIFO()) {
    const file = await opened(destination, constants.O_WRONLY);
    const target = streamTarget(destination, {
      write: (bytes) => writeAll(file, bytes, null),
      end: () => file.close(),
    });
    // The caller reports the error that made it discard the image.
    return { ...target, discard: () => file.close().catch(() => {}) };
  }
  return await fileTarget(destination, options.mayOverwrite);
}

async function fileTarget(destination: string, mayOverwrite: boolean): Promise<ImageTarget> {
  await findDestination(destination, mayOverwrite);
  let file: PartFile | undefined;
  const created = (): PartFile => {
    if (!file) throw new Error('the daemon did not send the size of the image');
    return file;
  };
  return {
    isTemporary: true,
    async onFound({ imageBytes: fileBytes, dataBytes }) {
      const size = { fileBytes, dataBytes };
      await file?.discard();
      file = await createPartFile({ random: systemRandom }, destination, { ...size, mayOverwrite });
    },
    onData: async (bytes, offset) => await created().write(bytes, offset),
    finish: async (options) => await created().publish(options),
    discard: async () => await file?.discard(),
  };
}

/** Every byte before the end of the image is written: what was on the device would otherwise show through the zeros. */
async function deviceTarget(destination: string, mayOverwrite: boolean): Promise<ImageTarget> {
  if (!mayOverwrite)
    throw new ImageError('IMAGE_DESTINATION_EXISTS', `${destination} is a disk: --overwrite writes the image over it`);
  // for a block device O_EXCL means: not while it is mounted or in use
  const device = await opened(destination, constants.O_RDWR | constants.O_EXCL);
  const behind = createWriteBehind(device);
  const target = filledTarget(async (bytes, offset) => {
    await writeAll(device, bytes, offset);
    behind.wrote(bytes.length);
  });
  return {
    ...target,
    async onFound(size) {
      const deviceBytes = await sizeOf(device);
      if (size.imageBytes > deviceBytes) {
        const sizes = `the image has ${formatBytes(size.imageBytes)}, and the disk ${formatBytes(deviceBytes)}`;
        throw new ImageError('IMAGE_NO_SPACE', `${destination} is too small: ${sizes}. Nothing was written`);
      }
      await target.onFound(size);
    },
    async finish() {
      await target.finish();
      await behind.settle();
      await device.sync();
      await device.close();
    },
    // The caller reports the error that made it discard the image.
    discard: () => device.close().catch(() => {}),
  };
}

interface Stream {
  readonly write: WriteOut;
  /** Called after the last write. */
  readonly end: () => Promise<void>;
}

function streamTarget(name: string, stream: Stream): Omit<ImageTarget, 'discard'> {
  const fail = (cause: unknown): never => {
    throw new ImageError('IMAGE_DESTINATION_UNUSABLE', `${name} cannot be written: ${messageOf(cause)}`, { cause });
  };
  const target = filledTarget((bytes) => stream.write(bytes).catch(fail));
  return {
    ...target,
    async finish() {
      await target.finish();
      await stream.end().catch(fail);
    },
  };
}

/** A disk reports some errors only now, for example a thin volume that is full. */
async function syncStandardOutput(): Promise<void> {
  const found = fstatSync(STDOUT);
  if (found.isFile() || found.isBlockDevice()) await promisify(fdatasync)(STDOUT);
}

/** Writes the zeros between and after the parts that arrive. */
function filledTarget(write: (bytes: Uint8Array, offset: number) => Promise<void>): Omit<ImageTarget, 'discard'> {
  let at = 0;
  let endBytes = 0;
  const fillTo = async (offset: number): Promise<void> => {
    while (at < offset) {
      const part = zeros.subarray(0, offset - at);
      await write(part, at);
      at += part.length;
    }
  };
  return {
    isTemporary: false,
    async onFound({ imageBytes }) {
      endBytes = imageBytes;
    },
    async onData(bytes, offset) {
      await fillTo(offset);
      await write(bytes, offset);
      at = offset + bytes.length;
    },
    finish: () => fillTo(endBytes),
  };
}

async function opened(destination: string, flags: number): Promise<FileHandle> {
  const { path, stats } = await followDestination(destination);
  // Another user may put a link there after this check. A link that remains is one of /proc, and must be followed.
  const linkFlags = stats.isSymbolicLink() ? 0 : constants.O_NOFOLLOW;
  try {
    return await open(path, flags | linkFlags);
  } catch (cause) {
    const { code = '' } = cause as NodeJS.ErrnoException;
    const why = code === 'EBUSY' ? 'it is in use or mounted' : `this user may not write there, or it is gone (${code})`;
    throw new ImageError('IMAGE_DESTINATION_UNUSABLE', `${destination} cannot be written: ${why}`, { cause });
  }
}

/** `position` null: at the current place, as for a pipe. */
async function writeAll(file: FileHandle, bytes: Uint8Array, position: number | null): Promise<void> {
  for (let done = 0; done < bytes.length; ) {
    const at = position === null ? null : position + done;
    done += (await file.write(bytes, done, bytes.length - done, at)).bytesWritten;
  }
}

/** Finds the last byte that can be read. `stat` says 0 for a block device. */
async function sizeOf(device: FileHandle): Promise<number> {
  const byte = Buffer.alloc(1);
  const has = async (offset: number): Promise<boolean> => (await device.read(byte, 0, 1, offset)).bytesRead === 1;
  let low = 0;
  let high = 512;
  while (await has(high - 1)) {
    low = high;
    high *= 2;
  }
  while (high - low > 1) {
    const middle = Math.floor((low + high) / 2);
    if (await has(middle - 1)) low = middle;
    else high = middle;
  }
  return low;
}
