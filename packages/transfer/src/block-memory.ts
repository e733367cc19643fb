/**
 * Page-aligned block buffers that all transfer threads share. A block that bypasses the page cache is received into one
 * of them and written to disk from there. Until the buffer is reused, its chunks can be relayed without a disk read.
 */
import { PAGE_BYTES } from '@quarry/runtime/direct-io';
import { advisePages } from '@quarry/runtime/linux';
import { BLOCK_BYTES } from './blocks.ts';
import { bytesOf, DIGEST_BYTES } from './segment-layout.ts';
import type { SegmentLayout } from './segment-layout.ts';

/** 32 MiB, which is resident only from its first use until `freeBlockMemory`. */
const SLOTS = 128;
const PAGES_PER_SLOT = BLOCK_BYTES / PAGE_BYTES;
const HINTS = 2 ** 16;
/** The value in `holders` while a slot is being emptied. */
const LOCKED = -1;

/** Can be sent to another thread. */
export interface BlockMemory {
  readonly data: SharedArrayBuffer;
  /** Per slot, the number of receivers, writes and readers that are using it. Only an unused slot is reused. */
  readonly holders: Int32Array;
  /** A single counter. Slots are taken in turn, so the oldest block is replaced first. */
  readonly turn: Uint32Array;
  /** Per page, the size and digest of the chunk that starts there. The size is 0 if there is none. */
  readonly sizes: Int32Array;
  readonly digests: Uint8Array;
  /** Indexed by the first two bytes of a digest: the page where that chunk may be. */
  readonly hints: Uint16Array;
}

export function createBlockMemory(): BlockMemory {
  const bytes = SLOTS * BLOCK_BYTES;
  return {
    data: new SharedArrayBuffer(bytes, { maxByteLength: bytes }), // page-aligned, see `allocateAligned`
    holders: new Int32Array(new SharedArrayBuffer(SLOTS * Int32Array.BYTES_PER_ELEMENT)),
    turn: new Uint32Array(new SharedArrayBuffer(Uint32Array.BYTES_PER_ELEMENT)),
    sizes: new Int32Array(new SharedArrayBuffer(SLOTS * PAGES_PER_SLOT * Int32Array.BYTES_PER_ELEMENT)),
    digests: new Uint8Array(new SharedArrayBuffer(SLOTS * PAGES_PER_SLOT * DIGEST_BYTES)),
    hints: new Uint16Array(new SharedArrayBuffer(HINTS * Uint16Array.BYTES_PER_ELEMENT)),
  };
}

/** Returns a held buffer for one block, or undefined if every slot is in use. */
export function takeSlot(memory: BlockMemory): Buffer | undefined {
  for (let attempts = 0; attempts < SLOTS; attempts += 1) {
    const turn = Atomics.add(memory.turn, 0, 1);
    if (turn === 0) advisePages(new Uint8Array(memory.data, 0, SLOTS * BLOCK_BYTES), 'useHugePages');
    const slot = turn % SLOTS;
    if (!lockEmpty(memory, slot)) continue;
    Atomics.store(memory.holders, slot, 1);
    return Buffer.from(memory.data, slot * BLOCK_BYTES, BLOCK_BYTES);
  }
  return undefined;
}

/** Adds a holder to the slot that contains `bytes`, which the caller must already hold. */
export function holdSlot({ holders }: BlockMemory, bytes: Uint8Array): void {
  Atomics.add(holders, Math.floor(bytes.byteOffset / BLOCK_BYTES), 1);
}

export function releaseSlot({ holders }: BlockMemory, bytes: Uint8Array): void {
  Atomics.sub(holders, Math.floor(bytes.byteOffset / BLOCK_BYTES), 1);
}

/** Makes the chunk at byte `at` of `data`, in a held slot, available to `copyChunk` if it starts a page. */
export function offerChunk(memory: BlockMemory, layout: SegmentLayout, chunk: number, at: number): void {
  if (at % PAGE_BYTES !== 0) return;
  const page = at / PAGE_BYTES;
  for (let i = 0; i < DIGEST_BYTES; i += 1)
    memory.digests[page * DIGEST_BYTES + i] = layout.digests[chunk * DIGEST_BYTES + i] ?? 0;
  Atomics.store(memory.sizes, page, bytesOf(layout, chunk));
  Atomics.store(memory.hints, hintOf(layout, chunk), page);
}

/** Copies a chunk to `offset` in `into`. Returns false if the chunk is not in memory. */
export function copyChunk(
  memory: BlockMemory,
  layout: SegmentLayout,
  chunk: number,
  into: Buffer,
  offset: number,
): boolean {
  const page = Atomics.load(memory.hints, hintOf(layout, chunk));
  const slot = Math.floor(page / PAGES_PER_SLOT);
  const holders = Atomics.load(memory.holders, slot);
  if (holders === LOCKED || Atomics.compareExchange(memory.holders, slot, holders, holders + 1) !== holders)
    return false;
  const bytes = bytesOf(layout, chunk);
  // Compare the size too, or a descriptor that overstates it would reveal the data that follows the chunk.
  let isFound = Atomics.load(memory.sizes, page) === bytes;
  for (let i = 0; isFound && i < DIGEST_BYTES; i += 1)
    isFound = memory.digests[page * DIGEST_BYTES + i] === layout.digests[chunk * DIGEST_BYTES + i];
  if (isFound) Buffer.from(memory.data, page * PAGE_BYTES, bytes).copy(into, offset);
  Atomics.sub(memory.holders, slot, 1);
  return isFound;
}

/** Returns the pages of the unused slots to the system. */
export function freeBlockMemory(memory: BlockMemory): void {
  if (Atomics.exchange(memory.turn, 0, 0) === 0) return;
  // Otherwise the kernel would reassemble the huge pages.
  advisePages(new Uint8Array(memory.data, 0, SLOTS * BLOCK_BYTES), 'useSmallPages');
  for (let slot = 0; slot < SLOTS; slot += 1) {
    if (!lockEmpty(memory, slot)) continue;
    advisePages(new Uint8Array(memory.data, slot * BLOCK_BYTES, BLOCK_BYTES), 'discard');
    Atomics.store(memory.holders, slot, 0);
  }
}

/** Locks a slot and forgets its chunks. Returns false if it is in use. */
function lockEmpty({ holders, sizes }: BlockMemory, slot: number): boolean {
  if (Atomics.compareExchange(holders, slot, 0, LOCKED) !== 0) return false;
  sizes.fill(0, slot * PAGES_PER_SLOT, (slot + 1) * PAGES_PER_SLOT);
  return true;
}

function hintOf({ digests }: SegmentLayout, chunk: number): number {
  return ((digests[chunk * DIGEST_BYTES] ?? 0) << 8) | (digests[chunk * DIGEST_BYTES + 1] ?? 0);
}
