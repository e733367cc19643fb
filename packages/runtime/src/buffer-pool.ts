import type { Clock } from './clock.ts';

/** The offset at which a block's data starts within its underlying buffer. */
export const BLOCK_OFFSET_BYTES = 64;

/**
 * Allocates uninitialized memory for file data. `malloc` returns large blocks 16 bytes past a page boundary, and Zen 3
 * CPUs take several times longer to copy a page to such an address (`rep movsb`, glibc bug 30994), so the data starts
 * at a larger offset.
 */
export function allocateBlock(bytes: number): Uint8Array<ArrayBuffer> {
  const { buffer } = Buffer.allocUnsafeSlow(BLOCK_OFFSET_BYTES + bytes);
  return new Uint8Array(buffer, BLOCK_OFFSET_BYTES, bytes);
}

/**
 * Reuses fixed-size buffers. Allocating new ones is expensive, because the kernel zeroes their pages and they trigger
 * garbage collections (0.5 s out of 2 s when reading 1 GiB in 1 MiB buffers).
 *
 * Contract: the caller of `take` owns the buffer until it calls `give`, which accepts any view of the buffer, once.
 * `give` ignores all other buffers.
 */
export interface BufferPool {
  readonly bufferBytes: number;
  /** Returns a buffer with arbitrary contents. */
  take(): Uint8Array;
  give(buffer: Uint8Array): void;
}

/**
 * A free list shared by several pools. Each operation opens its own pool, so that it cannot release a buffer that
 * another operation is still reading.
 */
export interface BufferAllocator {
  openPool(): BufferPool;
}

/** Buffers that stay unused for 10 to 20 s are freed. */
const IDLE_MS = 10_000;

/**
 * Creates an allocator. Without a clock, it never frees idle buffers. With `isShared`, the memory is visible to other
 * threads. A process should have only one shared allocator, because V8 does not count shared memory when it schedules
 * garbage collection and so frees it too late.
 */
export function createBufferAllocator(options: {
  readonly bufferBytes: number;
  readonly isShared?: boolean;
  readonly clock?: Clock | undefined;
}): BufferAllocator {
  const { bufferBytes, isShared = false, clock } = options;
  const Memory = isShared ? SharedArrayBuffer : ArrayBuffer;
  const free: ArrayBufferLike[] = [];
  /** Number of buffers that have stayed unused since the last check. */
  let idleCount = 0;
  let isTrimScheduled = false;
  const scheduleTrim = (): void => {
    if (!clock || isTrimScheduled || free.length === 0) return;
    isTrimScheduled = true;
    clock.after(IDLE_MS, () => {
      isTrimScheduled = false;
      free.splice(0, idleCount);
      idleCount = free.length;
      scheduleTrim();
    });
  };
  return {
    openPool() {
      const taken = new WeakSet<ArrayBufferLike>();
      return {
        bufferBytes,
        take() {
          const memory = free.pop() ?? new Memory(BLOCK_OFFSET_BYTES + bufferBytes);
          idleCount = Math.min(idleCount, free.length);
          taken.add(memory);
          return new Uint8Array(memory, BLOCK_OFFSET_BYTES, bufferBytes);
        },
        give({ buffer: memory }) {
          if (!taken.delete(memory)) return;
          free.push(memory);
          scheduleTrim();
        },
      };
    },
  };
}
