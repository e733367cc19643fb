import { writeSync } from 'node:fs';
import type { ChunkRoom } from '@quarry/content';
import { digestOf, FRAME_PENDING, freeBytes } from '@quarry/content/chunk-bytes';
import { decodePiece } from '@quarry/content/piece-encoding';
import type { Clock } from '@quarry/runtime';
import { increase, PLAIN_BYTES, VERIFY_MS, WRITE_MS } from '../counters.ts';
import { BLOCK_BYTES } from '../records.ts';
import { bytesOf, matchesDigest, pieceOf } from '../segment-layout.ts';
import type { ReceiveJob } from '../thread-protocol.ts';

/** Each announcement wakes the main thread. So chunks that follow each other closely are announced together. */
const ANNOUNCE_GAP_MS = 20;

/** A segment that arrives. The thread may read its file while it is open. */
export interface OpenRoom {
  readonly room: ChunkRoom;
  /** Each is called once, when chunks were written or the room closes. */
  readonly waiters: Set<() => void>;
  isOpen: boolean;
}

export function wakeWaiters({ waiters }: OpenRoom): void {
  for (const wake of waiters) wake();
  waiters.clear();
}

/** Verifies chunks, and writes them into a room. The functions that write throw the errors of the file. */
export interface RoomWriter {
  verify(chunk: number, bytes: Uint8Array, offset: number): boolean;
  /** Writes verified chunks, which follow each other in `bytes` from `offset` on. */
  write(chunks: readonly number[], bytes: Uint8Array, offset: number): void;
  /** Verifies and writes the piece that begins with `chunks`. Returns false if the frame is not that piece. */
  writeFrame(chunks: readonly number[], frame: Uint8Array): boolean;
}

export function createRoomWriter(job: ReceiveJob, open: OpenRoom, clock: Clock): RoomWriter {
  const { layout, room, counters, into } = job;
  const writeAt = (bytes: Uint8Array, from: number, to: number, firstChunk: number): void => {
    const fd = room.fds[firstChunk] ?? -1;
    const position = room.positions[firstChunk] ?? 0;
    if (into) return into.set(bytes.subarray(from, to), position);
    const startMs = clock.now();
    // Larger writes make the kernel use large folios, which are slow in virtual machines.
    for (let at = from; at < to; ) at += writeSync(fd, bytes, at, Math.min(BLOCK_BYTES, to - at), position + at - from);
    increase(counters, WRITE_MS, clock.now() - startMs);
  };
  const announce = createAnnouncer(room, clock);
  let unwritten = room.isWanted.reduce((sum, bit) => sum + bit, 0);
  const report = (chunks: readonly number[]): void => {
    for (const chunk of chunks) {
      Atomics.store(room.isWritten, chunk, 1);
      increase(counters, PLAIN_BYTES, bytesOf(layout, chunk));
    }
    wakeWaiters(open);
    unwritten -= chunks.length;
    // The end of the stream announces its last chunks.
    if (unwritten > 0 && !into) announce();
  };
  const verify: RoomWriter['verify'] = (chunk, bytes, offset) => {
    const startMs = clock.now();
    const isGood = matchesDigest(layout, chunk, bytes, offset);
    increase(counters, VERIFY_MS, clock.now() - startMs);
    return isGood;
  };
  const write: RoomWriter['write'] = (chunks, bytes, offset) => {
    let first = chunks[0] ?? 0;
    let from = offset;
    let to = offset;
    for (const chunk of chunks) {
      const isAdjacent =
        room.fds[chunk] === room.fds[first] && room.positions[chunk] === (room.positions[first] ?? 0) + to - from;
      if (!isAdjacent) {
        writeAt(bytes, from, to, first);
        first = chunk;
        from = to;
      }
      to += bytesOf(layout, chunk);
    }
    writeAt(bytes, from, to, first);
    report(chunks);
  };
  const writeFrame: RoomWriter['writeFrame'] = (chunks, frame) => {
    const { piece, first, count } = pieceOf(layout, chunks[0] ?? 0);
    const startMs = clock.now();
    const plain = tryDecode(frame, bytesOf(layout, first, count));
    increase(counters, VERIFY_MS, clock.now() - startMs);
    if (!plain) return false;
    try {
      if (!chunks.every((chunk) => verify(chunk, plain, bytesOf(layout, first, chunk - first)))) return false;
      if (Atomics.compareExchange(room.frameBytes, piece, 0, FRAME_PENDING) !== 0) {
        write(chunks, plain, 0);
        return true;
      }
      writeAt(frame, 0, frame.length, first);
      Atomics.store(room.frameChecks, piece, Buffer.from(digestOf(frame)).readUInt32LE());
      Atomics.store(room.frameBytes, piece, frame.length);
      report(chunks);
      Atomics.notify(room.frameBytes, piece);
      return true;
    } finally {
      freeBytes(plain);
    }
  };
  return { verify, write, writeFrame };
}

/** Returns a function that makes the written chunks present: at once, or at the end of the gap. */
function createAnnouncer({ announcements }: ChunkRoom, clock: Clock): () => void {
  let announcedAtMs = -Infinity;
  let isDue = false;
  const announce = (): void => {
    isDue = false;
    announcedAtMs = clock.now();
    Atomics.add(announcements, 0, 1);
    Atomics.notify(announcements, 0);
  };
  return () => {
    if (isDue) return;
    isDue = true;
    const waitMs = announcedAtMs + ANNOUNCE_GAP_MS - clock.now();
    if (waitMs > 0) clock.after(waitMs, announce);
    else announce();
  };
}

/** Returns undefined unless the frame contains exactly `plainBytes`. */
export function tryDecode(frame: Uint8Array, plainBytes: number): Uint8Array | undefined {
  try {
    return decodePiece(frame, plainBytes);
  } catch {
    return undefined;
  }
}
