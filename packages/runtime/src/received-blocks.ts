/** Reuses the buffers of image downloads, which avoids having the kernel map and zero a new one for each block. */
import { allocateBlock, BLOCK_OFFSET_BYTES } from './buffer-pool.ts';

/** The unused buffers of one response. */
export interface FreeBlocks {
  /** Returns a block with arbitrary contents. */
  readonly take: (bytes: number) => Uint8Array<ArrayBuffer>;
  readonly give: (memory: ArrayBuffer) => void;
}

const MAX_FREE_BYTES = 8 * 2 ** 20;

export function createFreeBlocks(): FreeBlocks {
  const free: ArrayBuffer[] = [];
  return {
    take(bytes) {
      // The block size rarely changes, so buffers of another size are dropped.
      for (let memory = free.pop(); memory; memory = free.pop())
        if (memory.byteLength === BLOCK_OFFSET_BYTES + bytes) return new Uint8Array(memory, BLOCK_OFFSET_BYTES, bytes);
      return allocateBlock(bytes);
    },
    give(memory) {
      if (free.length * memory.byteLength < MAX_FREE_BYTES) free.push(memory);
    },
  };
}

const lenders = new WeakMap<ArrayBufferLike, FreeBlocks['give']>();

/** Makes `recycleBlock` pass the block's memory to `give`. */
export function lendBlock({ buffer }: Uint8Array<ArrayBuffer>, give: FreeBlocks['give']): void {
  lenders.set(buffer, give);
}

/**
 * Hands a buffer of a `DataResponse` back for reuse, given any view of it, and ignores all other buffers. If this
 * returns true, the entire buffer has been detached and must not be read.
 */
export function recycleBlock({ buffer }: Uint8Array): boolean {
  const give = lenders.get(buffer);
  lenders.delete(buffer);
  give?.((buffer as ArrayBuffer).transfer());
  return give !== undefined;
}
