import { createHash } from 'node:crypto';
import { availableParallelism } from 'node:os';
import type { ImageHash } from '@quarry/content';
import { freeBytes } from '@quarry/content/chunk-bytes';
import { createSemaphore, createSharedThreads } from '@quarry/runtime';
import { imageDefaults } from '../options.ts';
import { diedError, startThread } from './compute.ts';
import { hashParts, type HashPart, type HashTask } from './hash-tasks.ts';

/**
 * Computes the hash of an entire image on a worker thread, because SHA-512 runs at only 300 to 660 MB/s and is slower
 * than any other stage. All images in this process share the threads and the memory for queued data. Each update
 * resolves as soon as the threads' backlog is small enough. Calls must be made one at a time, in image order.
 */
export interface ImageHasher {
  /** Copies the data, so the caller can reuse the buffer afterward. */
  update(bytes: Uint8Array): Promise<void>;
  /**
   * Hashes the parts in place. They must not be modified until `damaged` has settled or `discard` has resolved.
   * `damaged` resolves to the result of `hashParts`, and rejects if the thread fails.
   */
  updateWithoutCopy(parts: readonly HashPart[]): Promise<{ readonly damaged: Promise<readonly number[]> }>;
  /** Whether hashing runs on a worker thread. If not, hashing a file range blocks the calling thread on disk I/O. */
  readonly isThreaded: boolean;
  /** Hashes `count` zero bytes without sending them to the thread. */
  updateZeros(count: number): Promise<void>;
  finish(): Promise<ImageHash>;
  /** Abandons the hash. Idempotent, and does nothing after `finish`. */
  discard(): Promise<void>;
}

const MAX_ZEROS_PER_TASK = 16 * 1024 * 1024;

/** Allows a seeder to hash one image per core. A new thread starts only when all existing ones are busy. */
const MAX_THREADS = availableParallelism();
const MAX_UNHASHED_BLOCKS = imageDefaults.unhashedBlocksPerThread * Math.max(2, MAX_THREADS);

type Reply = ArrayBuffer | readonly number[] | string;

const threads = createSharedThreads<string, HashTask | 'finish', Reply>({
  start: () => startThread('hash-worker'),
  maxThreads: MAX_THREADS,
  diedError,
});
/**
 * Limits the blocks in flight. A block counts only while a thread is hashing it or has it queued, so an image whose
 * source or reader stalls does not block others.
 */
const blocks = createSemaphore(MAX_UNHASHED_BLOCKS);
const free: ArrayBuffer[] = [];

/** Total bytes buffered by hashers that do not yet know whether their image is small. */
let bufferedBytes = 0;

/** Small images are hashed on the calling thread, because that is faster than starting a worker thread. */
export function createImageHasher(algorithm: ImageHash['algorithm'], imageBytes?: number): ImageHasher {
  if (imageBytes === undefined) return hashUnknownSize(algorithm);
  return imageBytes <= imageDefaults.threadsFromBytes ? hashInline(algorithm) : hashOnThread(algorithm, imageBytes);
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
  /** Resolves once the task has been submitted to the thread. If a task fails, `finish` fails too. */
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
    // Free the buffers immediately, because the garbage collector underestimates their size.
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

function hashInline(algorithm: ImageHash['algorithm']): ImageHasher {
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
