import type { Worker } from 'node:worker_threads';
import type { ImageHash } from '@quarry/content';
import { imageDefaults } from '../options.ts';
import { startThread } from './compute.ts';
import { createHashing, type HashTask } from './hash-tasks.ts';

/**
 * The hash of a whole image, computed on its own thread: SHA-512 runs at 300 to 660 MB/s, slower than any other step.
 * The thread takes about 15 MB and starts only when more data waits than it may be behind. A smaller image is hashed
 * here at the end.
 * Bytes are copied before `update` resolves, which it does as soon as the thread is not too far behind. One call at a
 * time, in order.
 */
export interface ImageHasher {
  update(bytes: Uint8Array): Promise<void>;
  /** Hashes `count` zero bytes without sending them to the thread. */
  updateZeros(count: number): Promise<void>;
  /** Ends the thread. */
  finish(): Promise<ImageHash>;
  /** Ends the thread without a result; idempotent, does nothing after `finish`. */
  discard(): Promise<void>;
}

const MAX_ZEROS_PER_TASK = 64 * 1024 * 1024;

type Reply = { readonly buffer: ArrayBuffer | undefined } | { readonly digest: string };

export function createImageHasher(algorithm: ImageHash['algorithm']): ImageHasher {
  const { hashBlockBytes, maxUnhashedBlocks } = imageDefaults;
  const free: ArrayBuffer[] = [];
  /** Tasks that wait for the thread to start. */
  const waiting: HashTask[] = [];
  let waitingBytes = 0;
  let thread: Worker | undefined;
  let underWay = 0;
  let digest: string | undefined;
  let failure: { readonly error: unknown } | undefined;
  let wake: (() => void) | undefined;
  const begin = (): Worker => {
    const begun = startThread('hash-worker', { algorithm });
    begun.on('message', (reply: Reply) => {
      if ('digest' in reply) digest = reply.digest;
      else {
        underWay -= 1;
        if (reply.buffer) free.push(reply.buffer);
      }
      wake?.();
    });
    begun.on('error', (error) => {
      failure = { error };
      wake?.();
    });
    begun.on('exit', () => {
      failure ??= { error: new Error('the hashing thread has ended') };
      wake?.();
    });
    for (const task of waiting.splice(0)) post(begun, task);
    return begun;
  };
  const until = async (isSo: () => boolean): Promise<void> => {
    while (!isSo()) {
      if (failure) throw failure.error;
      await new Promise<void>((resolve) => (wake = resolve));
    }
  };
  const add = async (length: number, makeTask: () => HashTask): Promise<void> => {
    waitingBytes += length;
    if (underWay >= maxUnhashedBlocks || waitingBytes > maxUnhashedBlocks * hashBlockBytes) thread ??= begin();
    await until(() => underWay < maxUnhashedBlocks);
    underWay += 1;
    if (thread) post(thread, makeTask());
    else waiting.push(makeTask());
  };
  return {
    async update(bytes) {
      for (let at = 0; at < bytes.length; at += hashBlockBytes) {
        const part = bytes.subarray(at, at + hashBlockBytes);
        await add(part.length, () => {
          const buffer = free.pop() ?? new ArrayBuffer(hashBlockBytes);
          new Uint8Array(buffer).set(part);
          return { bytes: buffer, length: part.length };
        });
      }
    },
    async updateZeros(count) {
      for (let rest = count; rest > 0; rest -= MAX_ZEROS_PER_TASK) {
        const zeros = Math.min(rest, MAX_ZEROS_PER_TASK);
        await add(zeros, () => ({ zeros }));
      }
    },
    async finish() {
      if (!thread) return { algorithm, value: await hashHere(algorithm, waiting.splice(0)) };
      thread.postMessage({ finish: true });
      await until(() => digest !== undefined);
      await thread.terminate();
      for (const bytes of free.splice(0)) letGo({ bytes, length: 0 });
      return { algorithm, value: digest ?? '' };
    },
    async discard() {
      for (const task of waiting.splice(0)) letGo(task);
      await thread?.terminate();
    },
  };
}

function post(thread: Worker, task: HashTask): void {
  thread.postMessage(task, 'bytes' in task ? [task.bytes] : []);
}

/** Frees the memory at once, because the garbage collector underestimates its size. */
function letGo(task: HashTask): void {
  if ('bytes' in task) task.bytes.transfer(0);
}

/** Hashes on the calling thread, and yields to the event loop after each block. */
async function hashHere(algorithm: string, tasks: readonly HashTask[]): Promise<string> {
  const hashing = createHashing(algorithm);
  for (const task of tasks) {
    hashing.add(task);
    letGo(task);
    await new Promise((resolve) => setImmediate(resolve));
  }
  return hashing.digest();
}
