import { availableParallelism } from 'node:os';
import { Worker } from 'node:worker_threads';
import { digestRangesSync, type DigestRanges } from '@quarry/content';
import {
  createBufferAllocator,
  createThreadPool,
  messageOf,
  type BufferAllocator,
  type Clock,
  type ThreadPool,
} from '@quarry/runtime';
import { ImageError } from '../image-error.ts';
import { imageDefaults } from '../options.ts';
import { DIGEST_BYTES, perform } from './compute-tasks.ts';
import type { ComputeReplies, ComputeTask, WriteFailure, WriteTask } from './compute-tasks.ts';

/**
 * Hashing and writing for ingests and reads: on other threads if one runs, otherwise on the calling one, with the same
 * results. Bytes that are not in shared memory are copied for the thread. They must not change before the call ends.
 * @throws ImageError IMAGE_THREAD_FAILED
 */
export interface Compute {
  /** Shared memory in blocks of `blockBytes`, which threads can read without a copy. */
  readonly blocks: BufferAllocator;
  /** The digests of the chunks one after another, 32 bytes each, all zero for a chunk of zeros. */
  digests(chunks: readonly Uint8Array[]): Promise<Uint8Array>;
  /** Always runs on other threads, which read the ranges themselves, unless `maxThreads` is 0. */
  readonly digestRanges: DigestRanges;
  /** Whether a thread runs. */
  readonly isThreaded: boolean;
  /** Writes shared memory to a file. Requires `isThreaded`, because it blocks. Rejects with the system's error. */
  write(task: Omit<WriteTask, 'kind'>): Promise<void>;
  /** Begins the first thread now; resolves when it runs, or when none can. */
  warmUp(): Promise<void>;
  /** Ends the threads. */
  close(): Promise<void>;
}

export interface ComputeOptions {
  /** 0: all work on the calling thread. Default: the number of cores, at most 4. */
  readonly maxThreads?: number | undefined;
  /** With a clock, threads end after a minute without work. Default: they end with `close`. */
  readonly clock?: Clock | undefined;
}

/**
 * The number of threads for an ingest. One core is left to the calling thread, which has as much work as a thread that
 * hashes and writes: on two cores a second such thread cost 0.4 CPU s/GB and made nothing faster.
 */
export function threadsForIngest(): number {
  return Math.max(1, Math.min(availableParallelism() - 1, imageDefaults.maxThreads));
}

export function createCompute({ maxThreads = defaultThreads(), clock }: ComputeOptions = {}): Compute {
  const made = createRecentBytes(clock);
  const pool: ThreadPool | undefined =
    maxThreads === 0
      ? undefined
      : createThreadPool({
          start: () => startThread('compute-worker'),
          maxThreads,
          diedError,
          idle: clock && { clock, timeoutMs: imageDefaults.threadIdleMs },
        });

  async function run<Kind extends ComputeTask['kind']>(
    task: ComputeTask & { readonly kind: Kind },
  ): Promise<ComputeReplies[Kind]> {
    if (pool?.isReady) return (await pool.run(forThread(task))) as ComputeReplies[Kind];
    if (made.add(bytesOf(task)) >= imageDefaults.threadsFromBytes) void pool?.warmUp();
    return perform(task) as ComputeReplies[Kind];
  }
  return {
    blocks: createBufferAllocator({ bufferBytes: imageDefaults.blockBytes, isShared: true, clock }),
    async digests(chunks) {
      const runs = adjacentRuns(chunks).map(({ bytes, lengths }) => run({ kind: 'digest', bytes, lengths }));
      const [only] = runs;
      if (only && runs.length === 1) return only;
      const digests = new Uint8Array(chunks.length * DIGEST_BYTES);
      let at = 0;
      for (const part of await Promise.all(runs)) {
        digests.set(part, at);
        at += part.length;
      }
      return digests;
    },
    digestRanges: async (ranges) => (pool ? await digestOnThreads(pool, ranges) : digestRangesSync(ranges)),
    get isThreaded() {
      return pool?.isReady ?? false;
    },
    async write(task) {
      const options = { goesFirst: true, lock: task.fd };
      const failure = (await pool?.run({ ...task, kind: 'write' }, options)) as WriteFailure | undefined;
      if (failure) throw Object.assign(new Error(failure.message), { code: failure.code });
    },
    warmUp: async () => pool?.warmUp(),
    close: async () => pool?.close(),
  };
}

/** All tasks end before an error is passed on, because the caller then closes the files. */
async function digestOnThreads(pool: ThreadPool, ranges: Parameters<DigestRanges>[0]): Promise<Uint8Array> {
  const { rangesPerTask } = imageDefaults;
  const digests = new Uint8Array(ranges.length * DIGEST_BYTES);
  const digestPart = async (_: unknown, part: number): Promise<void> => {
    const first = part * rangesPerTask;
    const task = { kind: 'ranges', ranges: ranges.slice(first, first + rangesPerTask) };
    const reply = (await pool.run(task)) as ComputeReplies['ranges'];
    if (!(reply instanceof Uint8Array)) throw Object.assign(new Error(reply.message), { code: reply.code });
    digests.set(reply, first * DIGEST_BYTES);
  };
  const parts = Array.from({ length: Math.ceil(ranges.length / rangesPerTask) }, digestPart);
  for (const result of await Promise.allSettled(parts)) if (result.status === 'rejected') throw result.reason;
  return digests;
}

/** Counts recent bytes. Without a clock, it counts all bytes. */
function createRecentBytes(clock: Clock | undefined): { add(bytes: number): number } {
  let recent = 0;
  let atMs = clock?.now() ?? 0;
  return {
    add(bytes) {
      const nowMs = clock?.now() ?? 0;
      recent = Math.max(0, recent - ((nowMs - atMs) / 1000) * imageDefaults.threadsFromBytesPerSecond) + bytes;
      atMs = nowMs;
      return recent;
    },
  };
}

/** A message copies all memory behind a view that is not shared. So a part of a buffer gets memory of its own. */
function forThread(task: ComputeTask): ComputeTask {
  if (!('bytes' in task)) return task;
  const { buffer, length } = task.bytes;
  const isPart = buffer instanceof ArrayBuffer && buffer.byteLength > length;
  return isPart ? { ...task, bytes: new Uint8Array(task.bytes) } : task;
}

function bytesOf(task: ComputeTask): number {
  return 'bytes' in task ? task.bytes.length : 0;
}

function defaultThreads(): number {
  return Math.min(availableParallelism(), imageDefaults.maxThreads);
}

export function diedError(cause: unknown): ImageError {
  const why = cause === undefined ? 'it was stopped' : messageOf(cause);
  return new ImageError('IMAGE_THREAD_FAILED', `a worker thread for hashing stopped: ${why}. Try again`, {
    cause,
    canRetry: true,
  });
}

/** Chunks that lie one after another in one buffer, put together. */
function adjacentRuns(chunks: readonly Uint8Array[]): { bytes: Uint8Array; readonly lengths: number[] }[] {
  const runs: { bytes: Uint8Array; readonly lengths: number[] }[] = [];
  for (const chunk of chunks) {
    const last = runs.at(-1);
    const { buffer, byteOffset, byteLength } = chunk;
    if (last && last.bytes.buffer === buffer && last.bytes.byteOffset + last.bytes.byteLength === byteOffset) {
      last.bytes = new Uint8Array(buffer, last.bytes.byteOffset, last.bytes.byteLength + byteLength);
      last.lengths.push(byteLength);
    } else runs.push({ bytes: chunk, lengths: [byteLength] });
  }
  return runs;
}

/** Starts a script beside this file. It is TypeScript in the sources, and JavaScript after a build or in the bundle. */
export function startThread(script: 'compute-worker' | 'hash-worker'): Worker {
  const extension = import.meta.url.endsWith('.ts') ? 'ts' : 'js';
  return new Worker(new URL(`./${script}.${extension}`, import.meta.url), { name: script });
}
