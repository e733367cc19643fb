import type { MessagePort, Transferable, Worker } from 'node:worker_threads';
import { errorCode, messageOf } from './coded-error.ts';
import { createThreadPool, type ThreadPool } from './thread-pool.ts';

/**
 * A few threads for any number of long jobs that have a state, such as the hash of an image. A thread takes 10 to 15
 * MB, so jobs share them. A job occupies its thread only while one of its tasks runs, so a job that waits for data
 * delays no other. A thread ends with its last job.
 */
export interface SharedThreads<Setup, Task, Reply> {
  /** `bytes` is the size of the job. Infinity if it is unknown. */
  open(setup: Setup, bytes: number): ThreadJob<Task, Reply>;
}

export interface ThreadJob<Task, Reply> {
  /** Tasks run in the order of the calls. After a failure, all later tasks reject with the same error. */
  run(task: Task, transfer?: readonly Transferable[]): Promise<Reply>;
  /** Resolves when no task of this job runs or will run, so that its files can be closed. Never rejects. */
  close(): Promise<void>;
}

export interface SharedThreadsOptions {
  /** Starts a script that calls `serveJobs`. */
  readonly start: () => Worker;
  readonly maxThreads: number;
  readonly diedError: (cause: unknown) => Error;
}

type JobMessage<Setup, Task> = { readonly job: number } & ({ setup: Setup } | { task: Task } | { isClosed: true });

interface Thread {
  readonly pool: ThreadPool;
  /** The size of each job, the oldest first. */
  readonly jobs: Map<number, number>;
}

/** A thread with less work is done before another one would pay for its start. */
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
      send({ job, setup }).catch(() => {}); // the tasks report it
      let closed: Promise<void> | undefined;
      const close = async (): Promise<void> => {
        await send({ job, isClosed: true }).catch(() => {}); // a thread that has died runs no task either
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

/** A message loses the code of an Error, so the thread sends its fields. */
function throwError(reason: unknown): never {
  throw reason instanceof Error ? reason : Object.assign(new Error(), reason);
}

/**
 * The side of the thread. `begin` returns the function that performs the tasks of a job. `run` of the job rejects with
 * the message and the code of an error. A reply that is an ArrayBuffer is moved, not copied.
 */
export function serveJobs<Setup, Task>(
  port: MessagePort | null,
  begin: (setup: Setup) => (task: Task) => unknown,
): void {
  if (!port) throw new TypeError('this script runs as a worker thread only');
  const jobs = new Map<number, (task: Task) => unknown>();
  const perform = (message: JobMessage<Setup, Task>): unknown => {
    if ('isClosed' in message) return void jobs.delete(message.job);
    if ('setup' in message) return void jobs.set(message.job, begin(message.setup));
    const work = jobs.get(message.job);
    if (!work) throw new Error('the thread of this job has ended');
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
