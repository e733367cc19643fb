import { writeSync } from 'node:fs';
import type { Clock } from '@quarry/runtime';
import { increase, PLAIN_BYTES, VERIFY_MS, WRITE_MS } from '../counters.ts';
import { bytesOf, matchesDigest } from '../segment-layout.ts';
import type { ReceiveJob } from '../thread-protocol.ts';
import { decodeFrame } from './frames.ts';

/**
 * Chunks written within this interval are announced to the cache together, because each announcement makes the main
 * thread update the index and then read and send a block.
 */
const ANNOUNCE_GAP_MS = 500;
const URGENT_ANNOUNCE_GAP_MS = 20;

/** Verifies chunks and writes them to a target. The methods that write throw on file errors. */
export interface TargetWriter {
  verify(chunk: number, bytes: Uint8Array, offset: number): boolean;
  /** Writes verified chunks, which are contiguous in `bytes` starting at `offset`. */
  write(chunks: readonly number[], bytes: Uint8Array, offset: number): void;
  /** Like `decodeFrame`, but the time is counted as verification time. */
  decode(frame: Uint8Array): Uint8Array | undefined;
  /**
   * Called when a reader starts waiting. Announces the written chunks immediately, and later ones at a shorter
   * interval.
   */
  prioritize(): void;
}

export function createTargetWriter(job: ReceiveJob, clock: Clock): TargetWriter {
  const { layout, target, writes, counters, into } = job;
  const writeAt = (bytes: Uint8Array, from: number, to: number, firstChunk: number): void => {
    const fd = target.fds[firstChunk] ?? -1;
    const position = target.positions[firstChunk] ?? 0;
    if (into) return into.set(bytes.subarray(from, to), position);
    const startMs = clock.now();
    for (let at = from; at < to;) at += writeSync(fd, bytes, at, to - at, position + at - from);
    increase(counters, WRITE_MS, clock.now() - startMs);
  };
  const announcer = createAnnouncer(job, clock);
  let unwritten = target.isWanted.reduce((sum, bit) => sum + bit, 0);
  const report = (chunks: readonly number[]): void => {
    for (const chunk of chunks) {
      Atomics.store(target.isWritten, chunk, 1);
      increase(counters, PLAIN_BYTES, bytesOf(layout, chunk));
    }
    Atomics.add(writes, 0, 1);
    Atomics.notify(writes, 0);
    unwritten -= chunks.length;
    // The last chunks are announced when the stream ends.
    if (unwritten > 0 && !into) announcer.announce();
  };
  const verify: TargetWriter['verify'] = (chunk, bytes, offset) => {
    const startMs = clock.now();
    const isGood = matchesDigest(layout, chunk, bytes, offset);
    increase(counters, VERIFY_MS, clock.now() - startMs);
    return isGood;
  };
  const write: TargetWriter['write'] = (chunks, bytes, offset) => {
    let first = chunks[0] ?? 0;
    let from = offset;
    let to = offset;
    for (const chunk of chunks) {
      const isAdjacent =
        target.fds[chunk] === target.fds[first] &&
        target.positions[chunk] === (target.positions[first] ?? 0) + to - from;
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
  const decode: TargetWriter['decode'] = (frame) => {
    const startMs = clock.now();
    const plain = decodeFrame(frame);
    increase(counters, VERIFY_MS, clock.now() - startMs);
    return plain;
  };
  return { verify, write, decode, prioritize: announcer.prioritize };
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
