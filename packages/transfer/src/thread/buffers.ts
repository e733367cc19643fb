import { BLOCK_BYTES, HEAD_BYTES } from '../blocks.ts';

const MAX_UNUSED_BUFFERS = 32;
const unused: Buffer[] = [];

/** Returns a buffer for one block and its header. The buffer may contain stale data from earlier streams. */
export function takeBuffer(): Buffer {
  return unused.pop() ?? Buffer.allocUnsafeSlow(HEAD_BYTES + BLOCK_BYTES);
}

export function returnBuffer(buffer: Buffer): void {
  if (unused.length < MAX_UNUSED_BUFFERS) unused.push(buffer);
}
