import { availableParallelism } from 'node:os';
import { Worker } from 'node:worker_threads';
import { digestRangesSync, type DigestRanges } from '@quarry/content';
import {
  allFinished,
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
 * Hashes and writes data for ingests and reads. The work runs on worker threads if any are running, and otherwise on
 * the calling thread, with identical results. Data that is not in shared memory is copied for the worker. Input buffers
 * must not be modified until the call has settled.
 * @throws ImageError IMAGE_THREAD_FAILED
 */
export interface Compute {
  /** Allocates shared-memory blocks of `blockBytes`, which worker threads can read without copying. */
  readonly blocks: BufferAllocator;
  /** Returns the concatenated 32-byte digests of the chunks. An all-zero chunk has an all-zero digest. */
  digests(chunks: readonly Uint8Array[]): Promise<Uint8Array>;
  /** Runs on threads of its own, so that a slow disk delays no other work, unless `maxThreads` is 0. */
  readonly digestRanges: DigestRanges;
  /** Whether a worker thread is running. */
  readonly isThreaded: boolean;
  /**
   * Writes shared memory to a file. Requires `isThreaded`, because the write blocks its thread. Rejects with the system
   * error.
   */
  write(task: Omit<WriteTask, 'kind'>): Promise<void>;
  /** Starts the first worker thread now. Resolves once it is running, or if no thread can be started. */
  warmUp(): Promise<void>;
  /** Stops the worker threads. */
  close(): Promise<void>;
}

export interface ComputeOptions {
  /** 0 runs all work on the calling thread. Default: the number of cores, up to 4. */
  readonly maxThreads?: number | undefined;
  /** If a clock is given, threads exit after being idle for a minute. Otherwise they run until `close`. */
  readonly clock?: Clock | undefined;
}

/**
 * Returns the number of worker threads for an ingest. One core is reserved for the calling thread, which is as busy as
 * a worker. On two cores, a second worker cost 0.4 CPU seconds per GB and gave no speedup.
 */
export function threadsForIngest(): number {
  return Math.max(1, Math.min(availableParallelism() - 1, imageDefaults.maxThreads));
}

export function createCompute({ maxThreads = defaultThreads(), clock }: ComputeOptions = {}): Compute {
  const recentBytes = createRecentBytes(clock);
  const openPool = (threads: number): ThreadPool | undefined =>
    maxThreads === 0
      ? undefined
      : createThreadPool({
          start: () => startThread('compute-worker'),
          maxThreads: threads,
          diedError,
          idle: clock && { clock, timeoutMs: imageDefaults.threadIdleMs },
        });
  const pool = openPool(maxThreads);
  // A direct read has no readahead, so each core needs a second thread that hashes while the first waits for the disk.
  const readers = openPool(2 * maxThreads);

  async function run<Kind extends ComputeTask['kind']>(
    task: ComputeTask & { readonly kind: Kind },
  ): Promise<ComputeReplies[Kind]> {
    if (pool?.isReady) return (await pool.run(forThread(task))) as ComputeReplies[Kind];
    if (recentBytes.add(bytesOf(task)) >= imageDefaults.threadsFromBytes) void pool?.warmUp();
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
    digestRanges: async (ranges) => (readers ? await digestOnThreads(readers, ranges) : digestRangesSync(ranges)),
    get isThreaded() {
      return pool?.isReady ?? false;
    },
    async write(task) {
      const options = { goesFirst: true, lock: task.fd };
      const failure = (await pool?.run({ ...task, kind: 'write' }, options)) as WriteFailure | undefined;
      if (failure) throw Object.assign(new Error(failure.message), { code: failure.code });
    },
    warmUp: async () => pool?.warmUp(),
    close: async () => void (await Promise.all([pool?.close(), readers?.close()])),
  };
}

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
  await allFinished(Array.from({ length: Math.ceil(ranges.length / rangesPerTask) }, digestPart));
  return digests;
}

/** A leaky-bucket count of recently processed bytes. Without a clock, it counts all bytes. */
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

/**
 * Copies a partial view into its own buffer, because posting a view of unshared memory would copy its entire underlying
 * buffer.
 */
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
  return new ImageError('IMAGE_THREAD_FAILED', `a hashing thread stopped: ${why}. Try again`, {
    cause,
    canRetry: true,
  });
}

/** Merges chunks that are adjacent in the same buffer into runs. */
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

/**
 * Starts a worker script from this directory. The script is TypeScript when running from source, and JavaScript after a
 * build or in the bundle.
 */
export function startThread(script: 'compute-worker' | 'hash-worker'): Worker {
  const extension = import.meta.url.endsWith('.ts') ? 'ts' : 'js';
  return new Worker(new URL(`./${script}.${extension}`, import.meta.url), { name: script });
}
