/** For servers whose headers do not tell one version of a file from another: the content itself does. */
import { hash } from 'node:crypto';
import type { ByteRange } from '@quarry/content';
import { changedError } from './options.ts';
import type { BodySource } from './read-body.ts';

const BLOCK_BYTES = 4 * 2 ** 20;

export async function digestBlocks(
  body: AsyncIterable<Uint8Array>,
): Promise<{ readonly imageBytes: number; readonly digests: readonly string[] }> {
  const digests: string[] = [];
  let imageBytes = 0;
  for await (const block of blocksOf(body)) {
    digests.push(hash('sha256', block));
    imageBytes += block.length;
  }
  return { imageBytes, digests };
}

/**
 * Reads whole blocks with `read`, and returns the range from them. Rejects with ORIGIN_CHANGED before a block that
 * differs.
 */
export async function* readChecked(
  read: (range: ByteRange) => AsyncIterable<Uint8Array>,
  { image, digests, onSkip }: Pick<BodySource, 'image' | 'onSkip'> & { readonly digests: readonly string[] },
  { offset, length }: ByteRange,
): AsyncGenerator<Uint8Array, void, undefined> {
  let at = offset - (offset % BLOCK_BYTES);
  const end = Math.min(Math.ceil((offset + length) / BLOCK_BYTES) * BLOCK_BYTES, image.imageBytes);
  for await (const block of blocksOf(read({ offset: at, length: end - at }))) {
    if (hash('sha256', block) !== digests[at / BLOCK_BYTES]) throw changedError(image);
    const wanted = block.subarray(Math.max(0, offset - at), offset + length - at);
    if (wanted.length < block.length) await onSkip?.(block.length - wanted.length);
    yield wanted;
    at += block.length;
  }
}

async function* blocksOf(body: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array, void, undefined> {
  let parts: Uint8Array[] = [];
  let bytes = 0;
  for await (let rest of body) {
    while (bytes + rest.length >= BLOCK_BYTES) {
      yield Buffer.concat([...parts, rest], BLOCK_BYTES);
      rest = rest.subarray(BLOCK_BYTES - bytes);
      parts = [];
      bytes = 0;
    }
    parts.push(rest);
    bytes += rest.length;
  }
  if (bytes > 0) yield Buffer.concat(parts);
}
