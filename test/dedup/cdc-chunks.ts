// An independent implementation of the `cdc-64k` chunker, based solely on packages/content/FORMAT.md.
import { blake3OfBlock } from './blake3-block.ts';
import { blocksOf } from './fixed-chunks.ts';

const minBytes = 16_384;
const meanBytes = 65_536;
const maxBytes = 262_144;

/** Per FORMAT.md, entry b is word (b mod 8) of the digest of the label, a zero byte and the byte floor(b / 8). */
export const gear: Uint32Array = Uint32Array.from({ length: 256 }, (_, byte) =>
  blake3OfBlock(Buffer.from(`quarry cdc-64k gear\0${String.fromCharCode(byte >> 3)}`, 'latin1')).readUInt32LE(
    (byte % 8) * 4,
  ),
);

/**
 * Yields content-defined chunks of 16 to 256 KiB, except that the last can be shorter. Each buffer is valid only until
 * the next is requested.
 */
export async function* cdcChunks(path: string): AsyncGenerator<Buffer> {
  let rest: Buffer = Buffer.alloc(0);
  for await (const block of blocksOf(path, 16 * maxBytes)) {
    rest = Buffer.concat([rest, block]);
    // With fewer than `maxBytes` buffered, the next chunk could extend into data that has not been read yet.
    while (rest.length >= maxBytes) {
      const length = firstChunkLength(rest);
      yield rest.subarray(0, length);
      rest = rest.subarray(length);
    }
  }
  while (rest.length > 0) {
    const length = firstChunkLength(rest);
    yield rest.subarray(0, length);
    rest = rest.subarray(length);
  }
}

/**
 * Returns the length of the first chunk in `bytes`, which must hold at least `maxBytes` or extend to the end of the
 * image.
 */
function firstChunkLength(bytes: Buffer): number {
  const end = Math.min(bytes.length, maxBytes);
  let hash = 0;
  for (let length = minBytes; length <= end; length += 1) {
    hash = (((hash << 1) >>> 0) + (gear[bytes[length - 1] ?? 0] ?? 0)) >>> 0;
    if (hash >>> (length < meanBytes ? 14 : 18) === 0) return length;
  }
  return end;
}
