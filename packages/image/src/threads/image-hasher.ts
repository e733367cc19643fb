import { createHash } from 'node:crypto';
import { availableParallelism } from 'node:os';
import type { ImageHash } from '@quarry/content';
import { freeBytes } from '@quarry/content/chunk-bytes';
import { createSemaphore, createSharedThreads } from '@quarry/runtime';
import { imageDefaults } from '../options.ts';
import { diedError, startThread } from './compute.ts';
import { hashParts, type HashPart, type HashTask } from './hash-tasks.ts';

/**
 * The hash of a whole image, computed on another thread: SHA-512 runs at 300 to 660 MB/s, slower than any other step.
 * All images of this process share the threads, and the memory for the bytes that wait for them.
 * Each update resolves as soon as the threads are not too far behind. One call at a time, in order.
 */
export interface ImageHasher {
  /** Copies the bytes. */
  update(bytes: Uint8Array): Promise<void>;
  /**
   * Copies nothing. The parts must stay as they are until `damaged` has settled, or `discard` has resolved. `damaged`
   * resolves as `hashParts` returns, and rejects if the thread fails.
   */
  updateWithoutCopy(parts: readonly HashPart[]): Promise<{ readonly damaged: Promise<readonly number[]> }>;
  /** Whether another thread hashes. If not, a part in a file would make the calling thread wait for the disk. */
  readonly isThreaded: boolean;
  /** Hashes `count` zero bytes without sending them to the thread. */
  updateZeros(count: number): Promise<void>;
  finish(): Promise<ImageHash>;
  /** Ends without a result; idempotent, does nothing after `finish`. */
  discard(): Promise<void>;
}

const MAX_ZEROS_PER_TASK = 16 * 1024 * 1024;

/** A thread starts only when the others are busy. A seeder can thus hash one image on each core. */
const MAX_THREADS = availableParallelism();
const MAX_UNHASHED_BLOCKS = imageDefaults.unhashedBlocksPerThread * Math.max(2, MAX_THREADS);

type Reply = ArrayBuffer | readonly number[] | string;

const threads = createSharedThreads<string, HashTask | 'finish', Reply>({
  start: () => startThread('hash-worker'),
  maxThreads: MAX_THREADS,
  diedError,
});
/** A block is taken only while a thread has it, so an image whose source or reader stalls holds none. */
const blocks = createSemaphore(MAX_UNHASHED_BLOCKS);
const free: ArrayBuffer[] = [];

/** Bytes that wait in all hashers that do not know yet whether their image is small. */
let bufferedBytes = 0;

/** A small image is hashed on the calling thread, because that takes less time than the start of another one. */
export function createImageHasher(algorithm: ImageHash['algorithm'], imageBytes?: number): ImageHasher {
  if (imageBytes === undefined) return hashUnknownSize(algorithm);
  return imageBytes <= imageDefaults.threadsFromBytes ? hashHere(algorithm) : hashOnThread(algorithm, imageBytes);
}

function hashUnknownSize(algorithm: ImageHash['algorithm']): ImageHasher {
  const buffered: Uint8Array[] = [];
  let chosen: ImageHasher | undefined;
  const choose = async (imageBytes: number): Promise<ImageHasher> => {
    const hasher = (chosen ??= createImageHasher(algorithm, imageBytes));
    for (let bytes = buffered.shift(); bytes; bytes = buffered.shift()) {
      bufferedBytes -= bytes.length;
      await hasher.update(bytes);
      freeBytes(bytes);
    }
    return hasher;
  };
  return {
    async update(bytes) {
      const maxBytes = MAX_UNHASHED_BLOCKS * imageDefaults.hashBlockBytes;
      if (chosen || bufferedBytes + bytes.length > maxBytes) return (await choose(Infinity)).update(bytes);
      bufferedBytes += bytes.length;
      buffered.push(new Uint8Array(bytes));
    },
    updateWithoutCopy: async (parts) => (await choose(Infinity)).updateWithoutCopy(parts),
    get isThreaded() {
      return chosen?.isThreaded ?? false;
    },
    updateZeros: async (count) => (await choose(Infinity)).updateZeros(count),
    finish: async () => (await choose(0)).finish(),
    async discard() {
      for (const { length } of buffered.splice(0)) bufferedBytes -= length;
      await chosen?.discard();
    },
  };
}

function hashOnThread(algorithm: ImageHash['algorithm'], imageBytes: number): ImageHasher {
  const { hashBlockBytes } = imageDefaults;
  const job = threads.open(algorithm, imageBytes);
  /** Resolves when the thread has the task. If a task fails, `finish` fails too. */
  const add = (makeTask: () => HashTask): Promise<{ readonly hashing: Promise<Reply> }> =>
    new Promise((resolve, reject) => {
      const hash = async (): Promise<void> => {
        const task = makeTask();
        const hashing = job.run(task, 'bytes' in task ? [task.bytes] : []);
        resolve({ hashing });
        const reply = await hashing;
        if (reply instanceof ArrayBuffer) free.push(reply);
      };
      blocks.run(hash).catch(reject);
    });
  const discard = async (): Promise<void> => {
    await job.close();
    // At once, because the garbage collector underestimates their size.
    for (const buffer of free.splice(0)) buffer.transfer(0);
  };
  return {
    async update(bytes) {
      for (let at = 0; at < bytes.length; at += hashBlockBytes) {
        const part = bytes.subarray(at, at + hashBlockBytes);
        await add(() => {
          const buffer = free.pop() ?? new ArrayBuffer(hashBlockBytes);
          new Uint8Array(buffer).set(part);
          return { bytes: buffer, length: part.length };
        });
      }
    },
    async updateWithoutCopy(parts) {
      const { hashing } = await add(() => ({ parts }));
      return { damaged: hashing as Promise<readonly number[]> };
    },
    isThreaded: true,
    async updateZeros(count) {
      for (let rest = count; rest > 0; rest -= MAX_ZEROS_PER_TASK)
        await add(() => ({ parts: [{ zeros: Math.min(rest, MAX_ZEROS_PER_TASK) }] }));
    },
    async finish() {
      try {
        return { algorithm, value: (await job.run('finish')) as string };
      } finally {
        await discard();
      }
    },
    discard,
  };
}

function hashHere(algorithm: ImageHash['algorithm']): ImageHasher {
  const hash = createHash(algorithm);
  return {
    update: async (bytes) => void hash.update(bytes),
    updateWithoutCopy: async (parts) => ({ damaged: Promise.resolve(hashParts(hash, parts)) }),
    isThreaded: false,
    updateZeros: async (zeros) => void hashParts(hash, [{ zeros }]),
    finish: async () => ({ algorithm, value: hash.digest('hex') }),
    discard: async () => {},
  };
}
