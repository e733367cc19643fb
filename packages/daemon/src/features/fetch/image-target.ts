/** The destination of `quarry fetch`: a regular file or standard output. */
import { fdatasync, fstatSync } from 'node:fs';
import { promisify } from 'node:util';
import { checkDestination, createPartFile, ImageError } from '@quarry/image';
import type { PartFile } from '@quarry/image';
import { messageOf, systemRandom, type AbortOptions } from '@quarry/runtime';
import type { ImageSize } from '../../common/call-types.ts';

export interface ImageTarget {
  /** Whether `discard` undoes all writes. */
  readonly isTemporary: boolean;
  /**
   * Called before the first byte, and again if a different version of the image is sent instead. Rejects if there is
   * not enough space.
   */
  readonly onFound: (size: ImageSize) => Promise<void>;
  /**
   * Lets `fill` clone the image, if the target can share blocks with `device`. Resolves to whether the image is now
   * complete. If not, the target is still empty.
   */
  tryClone(device: number, fill: (file: Pick<PartFile, 'clone'>) => Promise<boolean>): Promise<boolean>;
  /** Called in offset order. Skipped ranges are zeros. */
  readonly onData: (bytes: Uint8Array, offset: number) => Promise<void>;
  /** Completes the image: pads it with trailing zeros, syncs it to disk and, for a file, moves it to its final name. */
  finish(options?: AbortOptions): Promise<void>;
  /** Removes the partial file after a failure. Does nothing after `finish`. */
  discard(): Promise<void>;
}

/** Writes to standard output, and resolves when the stream can accept more data. */
type WriteOut = (bytes: Uint8Array) => Promise<void>;

const STDOUT = 1;
const zeros = new Uint8Array(2 ** 20);

/**
 * Opens the destination. The CLI writes the image rather than the daemon, because the daemon may have a private /tmp
 * and different permissions from the user.
 * @throws ImageError IMAGE_DESTINATION_EXISTS, IMAGE_DESTINATION_UNUSABLE, IMAGE_NO_SPACE
 */
export async function openImageTarget(
  destination: string,
  options: { readonly mayOverwrite: boolean; readonly writeOut: WriteOut },
): Promise<ImageTarget> {
  if (destination === '-') return outputTarget(options.writeOut);
  return await fileTarget(destination, options.mayOverwrite);
}

async function fileTarget(destination: string, mayOverwrite: boolean): Promise<ImageTarget> {
  await checkDestination(destination, mayOverwrite);
  let file: PartFile | undefined;
  let size = { fileBytes: 0, dataBytes: 0 };
  const created = (): PartFile => {
    if (!file) throw new Error('the daemon did not send the image size');
    return file;
  };
  const create = async (): Promise<void> => {
    await file?.discard();
    file = await createPartFile({ random: systemRandom }, destination, { ...size, mayOverwrite });
  };
  return {
    isTemporary: true,
    async onFound({ imageBytes: fileBytes, dataBytes }) {
      size = { fileBytes, dataBytes };
      await create();
    },
    async tryClone(device, fill) {
      if (!(await created().canCloneFrom(device))) return false;
      if (await fill(created())) return true;
      await create();
      return false;
    },
    onData: async (bytes, offset) => await created().write(bytes, offset),
    finish: async (options) => await created().publish(options),
    discard: async () => await file?.discard(),
  };
}

/** A target for standard output, which writes explicit zeros between and after the ranges that it receives. */
function outputTarget(writeOut: WriteOut): ImageTarget {
  let at = 0;
  let endBytes = 0;
  const write = async (bytes: Uint8Array): Promise<void> => {
    await writeOut(bytes).catch(failOutput);
    at += bytes.length;
  };
  const fillTo = async (offset: number): Promise<void> => {
    while (at < offset) await write(zeros.subarray(0, offset - at));
  };
  return {
    isTemporary: false,
    async onFound({ imageBytes }) {
      endBytes = imageBytes;
    },
    tryClone: async () => false,
    async onData(bytes, offset) {
      await fillTo(offset);
      await write(bytes);
    },
    async finish() {
      await fillTo(endBytes);
      await syncStandardOutput().catch(failOutput);
    },
    async discard() {},
  };
}

function failOutput(cause: unknown): never {
  const message = `cannot write to standard output: ${messageOf(cause)}`;
  throw new ImageError('IMAGE_DESTINATION_UNUSABLE', message, { cause });
}

/** Some disk errors, such as a full thin-provisioned volume, are reported only on sync. */
async function syncStandardOutput(): Promise<void> {
  const found = fstatSync(STDOUT);
  if (found.isFile() || found.isBlockDevice()) await promisify(fdatasync)(STDOUT);
}
