import type { Transferable, Worker } from 'node:worker_threads';
import type { Clock } from './clock.ts';

/**
 * A pool of worker threads for short tasks. The pool starts a thread when the existing ones are busy, and terminates
 * idle ones. Idle threads do not keep the process alive.
 *
 * The pool sends `{ id, task }` to a thread. The thread sends `'ready'` once, then `{ id, reply }` or `{ id, error }`
 * for each task.
 */
export interface ThreadPool {
  /** Resolves to the thread's reply. Rejects with the task's error, or with `diedError` if the thread dies. */
  run(task: object, options?: RunOptions): Promise<unknown>;
  /**
   * Starts the first thread, and resolves once it is ready or has failed. Meanwhile, the caller can do the work itself.
   */
  warmUp(): Promise<void>;
  /** Whether at least one thread is ready. */
  readonly isReady: boolean;
  /** Terminates all threads and rejects pending tasks. */
  close(): Promise<void>;
}

export interface RunOptions {
  readonly transfer?: readonly Transferable[];
  /** Whether the task takes priority over ordinary queued tasks. Default: false. */
  readonly goesFirst?: boolean;
  /**
   * Tasks with the same `lock` run sequentially on the same thread. Use this for writes to one file: Linux serializes
   * them anyway, and the waiting threads would waste CPU time.
   */
  readonly lock?: unknown;
}

export interface ThreadPoolOptions {
  readonly start: () => Worker;
  /** Must be at least 1. */
  readonly maxThreads: number;
  /** Maximum number of tasks assigned to a thread at a time. Default: 2. */
  readonly tasksPerThread?: number;
  /**
   * Creates the error for the tasks of a thread that died. `cause` is undefined if the thread exited without an error.
   */
  readonly diedError: (cause: unknown) => Error;
  /** Terminates a thread after it has been idle this long, to free its memory. Default: never. */
  readonly idle?: { readonly clock: Clock; readonly timeoutMs: number } | undefined;
}

interface Task {
  readonly id: number;
  readonly task: object;
  readonly transfer: readonly Transferable[];
  readonly lock: unknown;
  readonly resolve: (reply: unknown) => void;
  readonly reject: (error: unknown) => void;
}

interface Thread {
  readonly worker: Worker;
  readonly running: Map<number, Task>;
  isReady: boolean;
  /** Resolves when the thread is ready or has died. */
  readonly started: Promise<void>;
  failure: unknown;
  cancelEnd: () => void;
}

type Message =
  'ready' | { readonly id: number; readonly reply: unknown } | { readonly id: number; readonly error: unknown };

/** A second task is queued inside the thread, so that it can start without a round trip to the pool. */
const TASKS_PER_THREAD = 2;

export function createThreadPool(options: ThreadPoolOptions): ThreadPool {
  const { start, maxThreads, tasksPerThread = TASKS_PER_THREAD, diedError, idle } = options;
  const threads = new Set<Thread>();
  const ending = new Set<Promise<unknown>>();
  const first: Task[] = [];
  const waiting: Task[] = [];
  let lastId = 0;
  let isClosed = false;
  let cannotStart = false;

  const release = (thread: Thread): void => {
    if (isClosed) return; // keep the worker referenced while `close` waits
    thread.worker.unref();
    thread.cancelEnd();
    if (!idle) return;
    thread.cancelEnd = idle.clock.after(idle.timeoutMs, () => {
      if (!threads.delete(thread)) return; // remove first, so it gets no more tasks
      const end = thread.worker.terminate();
      ending.add(end);
      void end.finally(() => ending.delete(end));
    });
  };
  const settle = (thread: Thread, message: Exclude<Message, 'ready'>): void => {
    const task = thread.running.get(message.id);
    thread.running.delete(message.id);
    if (thread.running.size === 0) release(thread);
    if ('error' in message) task?.reject(message.error);
    else task?.resolve(message.reply);
    dispatch();
  };
  const onExit = (thread: Thread): void => {
    thread.cancelEnd();
    if (!threads.delete(thread)) return;
    cannotStart ||= !thread.isReady;
    const error = diedError(thread.failure);
    for (const task of thread.running.values()) task.reject(error);
    // Leave queued tasks for the remaining threads. If no thread remains, reject the tasks rather than start a new one,
    // because the worker script may be unable to start.
    if (isClosed || threads.size === 0)
      for (const task of [...first.splice(0), ...waiting.splice(0)]) task.reject(error);
  };
  const begin = (): Thread => {
    const thread = watchThread(start(), settle, onExit);
    threads.add(thread);
    return thread;
  };
  /** Returns the thread that is running tasks with this `lock`. */
  const threadOfLock = (lock: unknown): Thread | undefined => {
    for (const thread of threads) {
      for (const task of thread.running.values()) if (task.lock === lock) return thread;
    }
    return undefined;
  };
  const leastBusy = (): Thread | undefined => {
    let best: Thread | undefined;
    for (const thread of threads) if (!best || thread.running.size < best.running.size) best = thread;
    return best;
  };
  const threadFor = ({ lock }: Task): Thread | undefined => {
    const bound = lock === undefined ? undefined : threadOfLock(lock);
    const thread = bound ?? leastBusy();
    if (thread && thread.running.size < tasksPerThread) return thread;
    return bound || threads.size >= maxThreads ? undefined : begin();
  };
  /** Dequeues the first task that can start now, skipping tasks whose `lock` is busy. */
  const takeNext = (): { readonly task: Task; readonly thread: Thread } | undefined => {
    for (const lane of [first, waiting]) {
      for (const [i, task] of lane.entries()) {
        const thread = threadFor(task);
        if (thread) {
          lane.splice(i, 1);
          return { task, thread };
        }
        if (task.lock === undefined) return undefined; // all threads are busy
      }
    }
    return undefined;
  };
  const dispatch = (): void => {
    while (!isClosed) {
      const next = takeNext();
      if (!next) return;
      const { task, thread } = next;
      try {
        thread.worker.postMessage({ id: task.id, task: task.task }, [...task.transfer]);
      } catch (error) {
        task.reject(error); // the task cannot be cloned
        continue;
      }
      thread.running.set(task.id, task);
      thread.cancelEnd();
      thread.worker.ref();
    }
  };
  return {
    run: (task, { transfer = [], goesFirst = false, lock } = {}) =>
      new Promise((resolve, reject) => {
        if (isClosed) return reject(diedError(undefined));
        lastId += 1;
        (goesFirst ? first : waiting).push({ id: lastId, task, transfer, lock, resolve, reject });
        dispatch();
      }),
    async warmUp() {
      if (threads.size === 0 && !isClosed && !cannotStart) begin();
      const [thread] = threads;
      if (!thread) return;
      thread.worker.ref();
      await thread.started;
      if (threads.has(thread) && thread.running.size === 0) release(thread);
    },
    get isReady() {
      return threads.values().some(({ isReady }) => isReady);
    },
    async close() {
      isClosed = true;
      for (const { cancelEnd } of threads) cancelEnd();
      await Promise.all([...ending, ...Array.from(threads, ({ worker }) => worker.terminate())]);
    },
  };
}

function watchThread(
  worker: Worker,
  onReply: (thread: Thread, message: Exclude<Message, 'ready'>) => void,
  onExit: (thread: Thread) => void,
): Thread {
  const { promise: started, resolve: onStarted } = Promise.withResolvers<void>();
  const thread: Thread = {
    worker,
    running: new Map(),
    isReady: false,
    started,
    failure: undefined,
    cancelEnd: () => {},
  };
  worker.unref();
  worker.on('message', (message: Message) => {
    if (message === 'ready') {
      thread.isReady = true;
      onStarted();
    } else onReply(thread, message);
  });
  worker.on('error', (error) => (thread.failure = error));
  worker.on('messageerror', (error) => {
    thread.failure = error;
    void worker.terminate();
  });
  worker.on('exit', () => {
    onExit(thread);
    onStarted();
  });
  return thread;
}
