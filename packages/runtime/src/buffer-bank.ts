import { BLOCK_OFFSET_BYTES } from './buffer-pool.ts';
import type { Clock } from './clock.ts';
import { abortable } from './concurrency.ts';
import type { Waiting } from './concurrency.ts';

/**
 * Reuses buffers of any size, and limits their total memory. Rules:
 * - Taken and free buffers together never exceed `maxBytes`. But one taker is always served, even with a larger buffer.
 * - Takers are served in the order of their calls, even if a later one needs less.
 * - A buffer belongs to its taker until `give` or `drop`, which accept any view of it, once. Both ignore other buffers.
 * - A taker must not wait for a second buffer while it holds one, because that can block forever.
 */
export interface BufferBank {
  /** Returns a buffer of exactly this length. The content is arbitrary. Rejects with the signal's reason. */
  take(bytes: number, options?: TakeOptions): Promise<Uint8Array<ArrayBuffer>>;
  /** Like `take`, for a caller that may not need the buffer. Returns undefined unless half of the memory stays free. */
  takeSpare(bytes: number): Uint8Array<ArrayBuffer> | undefined;
  /** The memory of `buffer` was transferred to another thread and back. From now on `returned` stands for it. */
  moved(buffer: Uint8Array, returned: Uint8Array): void;
  /** Returns a buffer that is not in use any more. Memory that stays in another thread just stops counting. */
  give(buffer: Uint8Array): void;
  /**
   * For a buffer that another reader may still use: it does not count any more, and is reused only after a later
   * `give`.
   */
  drop(buffer: Uint8Array): void;
  /** Reserves memory that the caller allocates itself. The returned function releases it. */
  reserve(bytes: number, options?: Waiting): Promise<() => void>;
  view(): BufferBankView;
}

export interface TakeOptions {
  readonly signal?: AbortSignal | undefined;
  /** Additional memory of the taker, which counts until the buffer is returned. */
  readonly besidesBytes?: number | undefined;
}

export interface BufferBankView {
  readonly maxBytes: number;
  /** Includes reservations. */
  readonly takenBytes: number;
  readonly freeBytes: number;
  readonly waiting: number;
}

export interface BufferBankOptions {
  readonly maxBytes: number;
  /** Unused buffers are freed after this time. */
  readonly idleMs?: number | undefined;
}

interface Free {
  readonly memory: ArrayBuffer;
  readonly sinceMs: number;
}

interface Waiter {
  readonly bytes: number;
  readonly admit: () => void;
}

const IDLE_MS = 10_000;
/** A piece of 1 MiB and its header fit into the same size class. */
const HEAD_ROOM_BYTES = 4096;
const SMALLEST_BYTES = 4096;

export function createBufferBank(deps: { readonly clock: Clock }, options: BufferBankOptions): BufferBank {
  const { maxBytes, idleMs = IDLE_MS } = options;
  if (!(maxBytes > 0)) throw new TypeError(`maxBytes must be above 0, not ${maxBytes}`);
  const free = createFreeBuffers(deps.clock, idleMs);
  const out = new Map<ArrayBufferLike, number>();
  const dropped = new WeakSet<ArrayBufferLike>();
  const queue = new Set<Waiter>();
  let takenBytes = 0;

  const mayTake = (bytes: number): boolean => takenBytes === 0 || takenBytes + bytes <= maxBytes;
  const enter = (bytes: number, signal: AbortSignal | undefined): Promise<void> => {
    signal?.throwIfAborted();
    if (queue.size === 0 && mayTake(bytes)) {
      takenBytes += bytes;
      return Promise.resolve();
    }
    return abortable(signal, (admit) => {
      const waiter: Waiter = { bytes, admit };
      queue.add(waiter);
      return () => {
        queue.delete(waiter);
        admitWaiting(); // a smaller request may fit now
      };
    });
  };
  const admitWaiting = (): void => {
    for (const waiter of queue) {
      if (!mayTake(waiter.bytes)) return;
      queue.delete(waiter);
      takenBytes += waiter.bytes;
      waiter.admit();
    }
  };
  const leave = (bytes: number): void => {
    takenBytes -= bytes;
    admitWaiting();
  };
  const hand = (bytes: number, counted: number): Uint8Array<ArrayBuffer> => {
    const size = sizeFor(BLOCK_OFFSET_BYTES + bytes);
    const known = free.take(size);
    free.shrinkTo(Math.max(0, maxBytes - takenBytes));
    const memory = known ?? new ArrayBuffer(size);
    out.set(memory, counted);
    return new Uint8Array(memory, BLOCK_OFFSET_BYTES, bytes);
  };

  return {
    async take(bytes, { signal, besidesBytes = 0 } = {}) {
      const counted = sizeFor(BLOCK_OFFSET_BYTES + bytes) + besidesBytes;
      await enter(counted, signal);
      return hand(bytes, counted);
    },
    takeSpare(bytes) {
      const counted = sizeFor(BLOCK_OFFSET_BYTES + bytes);
      if (queue.size > 0 || takenBytes + counted > maxBytes / 2) return undefined;
      takenBytes += counted;
      return hand(bytes, counted);
    },
    moved({ buffer: before }, { buffer: memory }) {
      const counted = out.get(before);
      if (dropped.delete(before)) dropped.add(memory);
      out.delete(before);
      if (counted !== undefined) out.set(memory, counted);
    },
    give({ buffer: memory }) {
      const counted = out.get(memory);
      if (!(memory instanceof ArrayBuffer) || (counted === undefined && !dropped.delete(memory))) return;
      out.delete(memory);
      if (counted !== undefined) takenBytes -= counted;
      if (!memory.detached && takenBytes + free.bytes() + memory.byteLength <= maxBytes) free.keep(memory);
      admitWaiting();
    },
    drop({ buffer: memory }) {
      const counted = out.get(memory);
      if (counted === undefined) return;
      out.delete(memory);
      dropped.add(memory);
      leave(counted);
    },
    async reserve(bytes, { signal } = {}) {
      await enter(bytes, signal);
      free.shrinkTo(Math.max(0, maxBytes - takenBytes));
      let isBack = false;
      return () => {
        if (isBack) return;
        isBack = true;
        leave(bytes);
      };
    },
    view: () => ({ maxBytes, takenBytes, freeBytes: free.bytes(), waiting: queue.size }),
  };
}

/**
 * Size classes are powers of two and the values between them, plus room for a header. At most a third of a buffer is
 * unused.
 */
function sizeFor(bytes: number): number {
  let size = SMALLEST_BYTES;
  while (size + HEAD_ROOM_BYTES < bytes) {
    if (size * 1.5 + HEAD_ROOM_BYTES >= bytes) return size * 1.5 + HEAD_ROOM_BYTES;
    size *= 2;
  }
  return size + HEAD_ROOM_BYTES;
}

/** Unused buffers. Each is freed after `idleMs`. */
function createFreeBuffers(clock: Clock, idleMs: number) {
  /** By size. The buffer that was returned last is at the end. */
  const free = new Map<number, Free[]>();
  let freeBytes = 0;
  let isSweeping = false;

  const take = (size: number): ArrayBuffer | undefined => {
    const found = free.get(size)?.pop();
    if (found) freeBytes -= size;
    return found?.memory;
  };
  /** Frees unused buffers, the oldest first, until at most `bytes` remain. */
  const shrinkTo = (bytes: number): void => {
    while (freeBytes > bytes) {
      let oldest: { readonly size: number; readonly buffers: Free[]; readonly sinceMs: number } | undefined;
      for (const [size, buffers] of free) {
        const sinceMs = buffers[0]?.sinceMs ?? Infinity;
        if (buffers.length > 0 && sinceMs < (oldest?.sinceMs ?? Infinity)) oldest = { size, buffers, sinceMs };
      }
      if (!oldest) return;
      oldest.buffers.shift();
      freeBytes -= oldest.size;
    }
  };
  const sweepLater = (): void => {
    if (isSweeping || freeBytes === 0) return;
    isSweeping = true;
    clock.after(idleMs, () => {
      isSweeping = false;
      const untilMs = clock.now() - idleMs;
      for (const [size, buffers] of free) {
        const stale = buffers.findIndex(({ sinceMs }) => sinceMs > untilMs);
        freeBytes -= size * buffers.splice(0, stale === -1 ? buffers.length : stale).length;
        if (buffers.length === 0) free.delete(size);
      }
      sweepLater();
    });
  };
  const keep = (memory: ArrayBuffer): void => {
    const size = memory.byteLength;
    const buffers = free.get(size) ?? [];
    free.set(size, buffers);
    buffers.push({ memory, sinceMs: clock.now() });
    freeBytes += size;
    sweepLater();
  };
  return { take, keep, shrinkTo, bytes: () => freeBytes };
}
