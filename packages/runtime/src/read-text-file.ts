import { closeSync, constants, fstatSync, openSync, readSync } from 'node:fs';
import { devNull } from 'node:os';
import { formatBytes } from './units.ts';

/** About 20 times the size of Nova's fully commented sample configuration, or of a distribution's CA bundle. */
export const MAX_TEXT_FILE_BYTES: number = 4 * 2 ** 20;
const BLOCK_BYTES = 2 ** 16;

export interface TextFileOptions {
  /**
   * Also accepts a pipe or device, as in `<(command)`, and blocks the thread until it ends. This suits only a file that
   * is read once, at startup.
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
  const fd = openSync(path, constants.O_NOCTTY | (options.allowPipe ? 0 : constants.O_NONBLOCK));
  try {
    const found = fstatSync(fd);
    if (found.isDirectory()) throw new Error('this is a directory, not a file');
    if (!found.isFile() && !options.allowPipe && path !== devNull)
      throw new Error('this is a pipe or device, but a regular file is required');
    const text = createText(options);
    for (;;) {
      const block = Buffer.allocUnsafe(BLOCK_BYTES);
      const length = readSync(fd, block);
      if (length === 0) return text.decode();
      text.add(Buffer.from(block.subarray(0, length))); // a copy, so that a pipe's short reads do not retain whole blocks
    }
  } finally {
    closeSync(fd);
  }
}

/** Applies the rules of `readTextFile` to standard input, which may be a socket and therefore cannot be opened by name. */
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
