import { writeSync } from 'node:fs';
import type { Clock } from '@quarry/runtime';
import { PAGE_BYTES } from '@quarry/runtime/direct-io';
import { offerChunk, releaseSlot, takeSlot } from '../block-memory.ts';
import type { BlockMemory } from '../block-memory.ts';
import { increase, PLAIN_BYTES, VERIFY_MS, WRITE_MS } from '../counters.ts';
import { bytesOf, matchesDigest } from '../segment-layout.ts';
import type { ReceiveJob } from '../thread-protocol.ts';
import { returnBuffer, takeBuffer } from './buffers.ts';
import { openDirectWriter } from './direct-writer.ts';
import type { Extent } from './direct-writer.ts';
import { decodeFrame } from './frames.ts';

/**
 * Chunks written within this interval are announced to the cache together, because each announcement makes the main
 * thread update the index and then read and send a block.
 */
const ANNOUNCE_GAP_MS = 500;
const URGENT_ANNOUNCE_GAP_MS = 20;

/** Verifies chunks and writes them to a target. The methods that write throw on file errors. */
export interface TargetWriter {
  /** Returns a buffer for the body of one block. */
  takeBuffer(): Buffer;
  returnBuffer(buffer: Buffer): void;
  verify(chunk: number, bytes: Uint8Array, offset: number): boolean;
  /** Writes verified chunks, which are contiguous in a buffer from `takeBuffer`, starting at `offset`. */
  write(chunks: readonly number[], bytes: Uint8Array, offset: number): void;
  /** Like `decodeFrame`, but the time is counted as verification time. */
  decode(frame: Uint8Array): Uint8Array | undefined;
  /**
   * Called when a reader starts waiting. Announces the written chunks immediately, and later ones at a shorter
   * interval.
   */
  prioritize(): void;
  /** Resolves when every write has ended, and rejects if one of them failed. */
  close(): Promise<void>;
}

export function createTargetWriter(
  job: ReceiveJob,
  { memory, clock }: { readonly memory: BlockMemory; readonly clock: Clock },
): TargetWriter {
  const { layout, target, writes, counters, into } = job;
  const announcer = createAnnouncer(job, clock);
  let unwritten = target.isWanted.reduce((sum, bit) => sum + bit, 0);
  let failure: { readonly error: unknown } | undefined;

  const wakeRelays = (): void => {
    Atomics.add(writes, 0, 1);
    Atomics.notify(writes, 0);
  };
  const markWritten = (chunks: readonly number[]): void => {
    for (const chunk of chunks) Atomics.store(target.isWritten, chunk, 1);
    wakeRelays();
    unwritten -= chunks.length;
    // The last chunks are announced when the stream ends.
    if (unwritten > 0 && !into) announcer.announce();
  };
  const onError = (error: unknown): void => void (failure ??= { error });
  // The page cache is faster for a reader that is waiting.
  const direct =
    target.uncachedFd === undefined || job.isUrgent
      ? undefined
      : openDirectWriter({ memory, clock, onWritten: markWritten, onError }, target.uncachedFd);
  let isDirect = direct !== undefined;

  const writeExtent = (extent: Extent): void => {
    const { chunks, bytes, position } = extent;
    const fd = target.fds[chunks[0] ?? 0] ?? -1;
    if (direct && fd === target.uncachedFd && bytes.buffer === memory.data && isAligned(extent)) {
      let at = bytes.byteOffset;
      for (const chunk of chunks) {
        offerChunk(memory, layout, chunk, at);
        at += bytesOf(layout, chunk);
      }
      increase(counters, PLAIN_BYTES, bytes.length);
      wakeRelays();
      direct.add(extent);
      if (!isDirect) direct.flush();
    } else {
      const startMs = clock.now();
      if (into) into.set(bytes, position);
      else for (let at = 0; at < bytes.length;) at += writeSync(fd, bytes, at, bytes.length - at, position + at);
      increase(counters, WRITE_MS, clock.now() - startMs);
      // Count first, because a fetch can finish and report its bytes as soon as the chunks are marked.
      increase(counters, PLAIN_BYTES, bytes.length);
      markWritten(chunks);
    }
  };
  return {
    takeBuffer() {
      isDirect &&= !direct?.isBehind();
      return (isDirect && takeSlot(memory)) || takeBuffer();
    },
    returnBuffer: (buffer) => (buffer.buffer === memory.data ? releaseSlot(memory, buffer) : returnBuffer(buffer)),
    verify(chunk, bytes, offset) {
      const startMs = clock.now();
      const isGood = matchesDigest(layout, chunk, bytes, offset);
      increase(counters, VERIFY_MS, clock.now() - startMs);
      return isGood;
    },
    write(chunks, bytes, offset) {
      if (failure) throw failure.error;
      for (const extent of extentsOf(job, chunks, bytes, offset)) writeExtent(extent);
    },
    decode(frame) {
      const startMs = clock.now();
      const plain = decodeFrame(frame);
      increase(counters, VERIFY_MS, clock.now() - startMs);
      return plain;
    },
    prioritize() {
      isDirect = false;
      direct?.flush();
      announcer.prioritize();
    },
    async close() {
      if (!direct) return;
      const startMs = clock.now();
      await direct.close();
      increase(counters, WRITE_MS, clock.now() - startMs);
      if (failure) throw failure.error;
    },
  };
}

/** Splits chunks that are contiguous in `bytes` wherever they are not adjacent in the target. */
function extentsOf(
  { layout, target }: ReceiveJob,
  chunks: readonly number[],
  bytes: Uint8Array,
  offset: number,
): Extent[] {
  const extents: Extent[] = [];
  for (let first = 0, end = 0, from = offset; first < chunks.length; first = end) {
    const fd = target.fds[chunks[first] ?? 0];
    const position = target.positions[chunks[first] ?? 0] ?? 0;
    let length = 0;
    for (; end < chunks.length; end += 1) {
      const chunk = chunks[end] ?? 0;
      if (end > first && (target.fds[chunk] !== fd || target.positions[chunk] !== position + length)) break;
      length += bytesOf(layout, chunk);
    }
    extents.push({ chunks: chunks.slice(first, end), bytes: bytes.subarray(from, from + length), position });
    from += length;
  }
  return extents;
}

function isAligned({ bytes, position }: Extent): boolean {
  return bytes.byteOffset % PAGE_BYTES === 0 && bytes.length % PAGE_BYTES === 0 && position % PAGE_BYTES === 0;
}

/**
 * The returned `announce` makes the written chunks visible in the cache, either immediately or at the end of the
 * current interval.
 */
function createAnnouncer({ target, isUrgent }: ReceiveJob, clock: Clock) {
  let gapMs = isUrgent ? URGENT_ANNOUNCE_GAP_MS : ANNOUNCE_GAP_MS;
  let announcedAtMs = -Infinity;
  let isDue = false;
  const announceIfDue = (): void => {
    if (!isDue) return;
    isDue = false;
    announcedAtMs = clock.now();
    Atomics.add(target.announcements, 0, 1);
    Atomics.notify(target.announcements, 0);
  };
  return {
    announce: (): void => {
      if (isDue) return;
      isDue = true;
      const waitMs = announcedAtMs + gapMs - clock.now();
      if (waitMs > 0) clock.after(waitMs, announceIfDue);
      else announceIfDue();
    },
    prioritize: (): void => {
      gapMs = URGENT_ANNOUNCE_GAP_MS;
      announceIfDue();
    },
  };
}
