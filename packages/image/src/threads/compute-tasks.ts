import { writeSync } from 'node:fs';
import { digestOf, isZero } from '@quarry/content/chunk-bytes';
import { digestRangesSync } from '@quarry/content/digest-ranges';
import type { FileRange } from '@quarry/runtime';
import { imageDefaults } from '../options.ts';

/** A task for another thread. The thread reads shared memory without a copy. */
export type ComputeTask = DigestTask | RangesTask | WriteTask;

export interface DigestTask {
  readonly kind: 'digest';
  readonly bytes: Uint8Array;
  /** The lengths of the chunks, in order. */
  readonly lengths: readonly number[];
}

/** See `DigestRanges`. For other threads: it waits for the disk. */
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

/** The digests one after another; 32 zero bytes for a chunk of nothing but zeros, which has none. */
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

/** Bytes in shared memory to be written one after another. For other threads: it waits for the disk. */
export interface WriteTask {
  readonly kind: 'write';
  /** All threads of a process share file descriptors. */
  readonly fd: number;
  readonly position: number;
  readonly parts: readonly Uint8Array[];
}

/** A system error as plain data, because errors lose their codes between threads. */
export interface WriteFailure {
  readonly code: string;
  readonly message: string;
}

/** Undefined when all is written. */
function writeViews({ fd, position, parts }: WriteTask): WriteFailure | undefined {
  try {
    let at = position;
    for (const part of parts) {
      for (let done = 0; done < part.length; ) {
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
