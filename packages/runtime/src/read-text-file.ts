import { closeSync, constants, fstatSync, openSync, readSync } from 'node:fs';
import { devNull } from 'node:os';
import { errorCode } from './coded-error.ts';
import { formatBytes, formatDuration } from './units.ts';

/** About 20 times the size of Nova's fully commented sample configuration, or of a distribution's CA bundle. */
export const MAX_TEXT_FILE_BYTES: number = 4 * 2 ** 20;
const BLOCK_BYTES = 2 ** 16;
/** The total wait for a pipe is limited, because a blocked thread cannot handle signals. */
const PIPE_WAIT_MS = 30_000;
const PIPE_POLL_MS = 5;

export interface TextFileOptions {
  /**
   * Also accepts a pipe or device, as in `<(command)`. Waiting for it blocks the thread, so this suits only a file that
   * is read at startup.
   */
  readonly allowPipe?: boolean;
  /** Replaces invalid bytes instead of refusing them. For formats such as PEM, which ignore all text that is not ASCII. */
  readonly allowInvalidBytes?: boolean;
}

/**
 * Reads a text file that a user supplies, such as settings, credentials or a token. It must be UTF-8, with or without a
 * byte order mark, and at most `MAX_TEXT_FILE_BYTES` long.
 * @throws system errors, or an Error without a code whose message states the cause, but neither the path nor any content
 */
export function readTextFile(path: string, options: TextFileOptions = {}): string {
  const fd = openSync(path, constants.O_NOCTTY | constants.O_NONBLOCK);
  try {
    const found = fstatSync(fd);
    if (found.isDirectory()) throw new Error('this is a directory, not a file');
    if (!found.isFile() && !options.allowPipe && path !== devNull)
      throw new Error('this is a pipe or device, but a regular file is required');
    const text = createText(options);
    for (const block of blocksOf(fd)) text.add(block);
    const result = text.decode();
    // Otherwise, a pipe that is read a second time would pass for an empty file.
    if (result === '' && found.isFIFO())
      throw new Error('this pipe is empty or has already been read. Use a regular file');
    return result;
  } finally {
    closeSync(fd);
  }
}

function* blocksOf(fd: number): Generator<Buffer> {
  const block = Buffer.allocUnsafe(BLOCK_BYTES);
  for (let waitedMs = 0; waitedMs < PIPE_WAIT_MS;)
    try {
      const length = readSync(fd, block);
      if (length === 0) return;
      yield Buffer.from(block.subarray(0, length));
    } catch (error) {
      if (errorCode(error) !== 'EAGAIN') throw error;
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, PIPE_POLL_MS);
      waitedMs += PIPE_POLL_MS;
    }
  throw new Error(`this pipe or device did not end within ${formatDuration(PIPE_WAIT_MS)}. Use a regular file`);
}

/** Applies the limit and decoding of `readTextFile` to input that can take any time to arrive, such as standard input. */
export async function readTextStream(stream: AsyncIterable<Uint8Array>): Promise<string> {
  const text = createText({});
  for await (const block of stream) text.add(block);
  return text.decode();
}

function createText({ allowInvalidBytes = false }: TextFileOptions): {
  add(block: Uint8Array): void;
  decode(): string;
} {
  const blocks: Uint8Array[] = [];
  let length = 0;
  return {
    add(block) {
      length += block.length;
      if (length > MAX_TEXT_FILE_BYTES)
        throw new Error(
          `the file exceeds the limit of ${formatBytes(MAX_TEXT_FILE_BYTES)} for text files. Check the path`,
        );
      blocks.push(block);
    },
    decode() {
      const bytes = Buffer.concat(blocks);
      // NUL is valid UTF-8, but occurs only in binary files and UTF-16.
      if (!allowInvalidBytes && bytes.includes(0)) throw notText(bytes);
      try {
        return new TextDecoder('utf-8', { fatal: !allowInvalidBytes }).decode(bytes);
      } catch {
        throw notText(bytes);
      }
    },
  };
}

function notText(bytes: Buffer): Error {
  const [before = ''] = bytes.toString().split(/[\0\uFFFD]/, 1);
  return new Error(`line ${before.split('\n').length} is not UTF-8 text. Save the file as UTF-8`);
}
