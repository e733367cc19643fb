import type { Abortable } from '@quarry/runtime';

/** The disk writer's background tasks, each of which follows Nova's progress with one file. */
export interface Watchers {
  /** Starts a task. `onError` is not called for a task that `close` has interrupted. */
  start(follow: (options: Abortable) => Promise<void>, onError: (error: unknown) => void): void;
  /** Aborts all tasks and waits for them. */
  close(): Promise<void>;
}

export function createWatchers(): Watchers {
  const closing = new AbortController();
  const running = new Set<Promise<void>>();
  return {
    start(follow, onError) {
      const task = follow({ signal: closing.signal })
        .catch((error: unknown) => {
          if (!closing.signal.aborted) onError(error);
        })
        .finally(() => running.delete(task));
      running.add(task);
    },
    async close() {
      closing.abort(new Error('the disk writer is stopping'));
      await Promise.all(running);
    },
  };
}
