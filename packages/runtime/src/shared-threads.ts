import type { MessagePort, Transferable, Worker } from 'node:worker_threads';
import { errorCode, messageOf } from './coded-error.ts';
import { createThreadPool, type ThreadPool } from './thread-pool.ts';

/**
 * Runs any number of long, stateful jobs, such as hashing an image, on a few worker threads. Jobs share threads because
 * each thread uses 10 to 15 MB. A job occupies its thread only while one of its tasks is running, so a job that is
 * waiting for data does not delay others. A thread exits when its last job is closed.
 */
export interface SharedThreads<Setup, Task, Reply> {
  /** Starts a job. `bytes` is the amount of data it will process, or Infinity if unknown. */
  open(setup: Setup, bytes: number): ThreadJob<Task, Reply>;
}

export interface ThreadJob<Task, Reply> {
  /** Tasks run in call order. After one fails, all later tasks reject with the same error. */
  run(task: Task, transfer?: readonly Transferable[]): Promise<Reply>;
  /** Resolves once no more tasks of this job can run, so that its files can be closed safely. Never rejects. */
  close(): Promise<void>;
}

export interface SharedThreadsOptions {
  /** Starts a worker whose script calls `serveJobs`. */
  readonly start: () => Worker;
  readonly maxThreads: number;
  readonly diedError: (cause: unknown) => Error;
}

type JobMessage<Setup, Task> = { readonly job: number } & ({ setup: Setup } | { task: Task } | { isClosed: true });

interface Thread {
  readonly pool: ThreadPool;
  /** The size in bytes of each job, oldest first. */
  readonly jobs: Map<number, number>;
}

/**
 * A thread counts as busy once its jobs total this many bytes. With less, it finishes too soon for another thread to be
 * worth starting.
 */
const BUSY_BYTES = 256 * 2 ** 20;

export function createSharedThreads<Setup, Task, Reply>(
  options: SharedThreadsOptions,
): SharedThreads<Setup, Task, Reply> {
  const threads = new Set<Thread>();
  let lastJob = 0;
  const choose = (): Thread => {
    const all = [...threads].toSorted((a, b) => a.jobs.size - b.jobs.size);
    const isFree = ({ jobs }: Thread): boolean => jobs.values().reduce((sum, bytes) => sum + bytes, 0) < BUSY_BYTES;
    const found = all.find(isFree) ?? (threads.size >= options.maxThreads ? all[0] : undefined);
    return (
      found ?? { pool: createThreadPool({ ...options, maxThreads: 1, tasksPerThread: Infinity }), jobs: new Map() }
    );
  };
  return {
    open(setup, bytes) {
      const thread = choose();
      lastJob += 1;
      const job = lastJob;
      const { pool, jobs } = thread;
      threads.add(thread);
      jobs.set(job, bytes);
      const send = (message: JobMessage<Setup, Task>, transfer: readonly Transferable[] = []): Promise<unknown> =>
        pool.run(message, { transfer });
      send({ job, setup }).catch(() => {}); // reported by the job's tasks
      let closed: Promise<void> | undefined;
      const close = async (): Promise<void> => {
        await send({ job, isClosed: true }).catch(() => {}); // a dead thread runs no more tasks either
        jobs.delete(job);
        if (jobs.size === 0 && threads.delete(thread)) await pool.close();
      };
      return {
        run: (task, transfer) => send({ job, task }, transfer).catch(throwError) as Promise<Reply>,
        close: () => (closed ??= close()),
      };
    },
  };
}

/** Rebuilds an Error from its fields. The thread sends a plain object, because postMessage drops an Error's `code`. */
function throwError(reason: unknown): never {
  throw reason instanceof Error ? reason : Object.assign(new Error(), reason);
}

/**
 * The worker side of `SharedThreads`. `begin` returns the function that runs a job's tasks. If that function throws,
 * the job's `run` rejects with the error's message and code. An ArrayBuffer reply is transferred rather than copied.
 */
export function serveJobs<Setup, Task>(
  port: MessagePort | null,
  begin: (setup: Setup) => (task: Task) => unknown,
): void {
  if (!port) throw new TypeError('this script must be run as a worker thread');
  const jobs = new Map<number, (task: Task) => unknown>();
  const perform = (message: JobMessage<Setup, Task>): unknown => {
    if ('isClosed' in message) return void jobs.delete(message.job);
    if ('setup' in message) return void jobs.set(message.job, begin(message.setup));
    const work = jobs.get(message.job);
    if (!work) throw new Error("this job's worker thread has exited");
    return work(message.task);
  };
  port.on('message', ({ id, task: message }: { readonly id: number; readonly task: JobMessage<Setup, Task> }) => {
    try {
      const reply = perform(message);
      port.postMessage({ id, reply }, reply instanceof ArrayBuffer ? [reply] : []);
    } catch (cause) {
      jobs.set(message.job, () => {
        throw cause;
      });
      port.postMessage({ id, error: { code: errorCode(cause), message: messageOf(cause) } });
    }
  });
  port.postMessage('ready');
}
