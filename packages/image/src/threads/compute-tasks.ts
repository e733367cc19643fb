import { writeSync } from 'node:fs';
import { digestOf, isZero } from '@quarry/content/chunk-bytes';
import { digestRangesSync } from '@quarry/content/digest-ranges';
import type { FileRange } from '@quarry/runtime';
import { imageDefaults } from '../options.ts';

/** A task for a worker thread. Data in shared memory is read without copying. */
export type ComputeTask = DigestTask | RangesTask | WriteTask;

export interface DigestTask {
  readonly kind: 'digest';
  readonly bytes: Uint8Array;
  /** The lengths of the chunks, in order. */
  readonly lengths: readonly number[];
}

/** See `DigestRanges`. Intended for worker threads, because it blocks on disk I/O. */
export interface RangesTask {
  readonly kind: 'ranges';
  readonly ranges: readonly FileRange[];
}

export interface ComputeReplies {
  readonly digest: Uint8Array;
  readonly ranges: Uint8Array | WriteFailure;
  readonly write: WriteFailure | undefined;
}

export const DIGEST_BYTES = 32;

/** Runs a task on the current thread. */
export function perform(task: ComputeTask): ComputeReplies[ComputeTask['kind']] {
  switch (task.kind) {
    case 'digest':
      return digestEach(task);
    case 'ranges':
      return digestOrFail(task);
    case 'write':
      return writeViews(task);
  }
}

/**
 * Returns the concatenated digests of the chunks. An all-zero chunk has no digest, and yields 32 zero bytes instead.
 */
function digestEach({ bytes, lengths }: DigestTask): Uint8Array {
  const digests = new Uint8Array(lengths.length * DIGEST_BYTES);
  let at = 0;
  for (const [i, length] of lengths.entries()) {
    const chunk = bytes.subarray(at, at + length);
    if (!isZero(chunk)) digests.set(digestOf(chunk), i * DIGEST_BYTES);
    at += length;
  }
  return digests;
}

function digestOrFail({ ranges }: RangesTask): Uint8Array | WriteFailure {
  try {
    return digestRangesSync(ranges);
  } catch (error) {
    const { code = '', message } = error as NodeJS.ErrnoException;
    return { code, message };
  }
}

/** Writes shared-memory buffers to a file, back to back. Intended for worker threads, because it blocks on disk I/O. */
export interface WriteTask {
  readonly kind: 'write';
  /** Valid on the worker too, because all threads of a process share file descriptors. */
  readonly fd: number;
  readonly position: number;
  readonly parts: readonly Uint8Array[];
}

/** A system error as plain data, because an Error loses its code when it is sent between threads. */
export interface WriteFailure {
  readonly code: string;
  readonly message: string;
}

/** Returns undefined if everything was written. */
function writeViews({ fd, position, parts }: WriteTask): WriteFailure | undefined {
  try {
    let at = position;
    for (const part of parts) {
      for (let done = 0; done < part.length;) {
        const count = Math.min(imageDefaults.writeBytes, part.length - done);
        done += writeSync(fd, part, done, count, at + done);
      }
      at += part.length;
    }
    return undefined;
  } catch (error) {
    const { code = '', message } = error as NodeJS.ErrnoException;
    return { code, message };
  }
}
