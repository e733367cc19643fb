/**
 * A process cannot end while a FUSE server has one of its requests. For a direct read, the kernel does not even tell the
 * server about the signal. So the server watches the senders of waiting requests itself.
 */
import type { Clock } from '@quarry/runtime';
import { describeTask, isExiting, processOf } from './processes.ts';

const CHECK_EVERY_MS = 250;

export interface PendingRequests extends Disposable {
  count(): number;
  /** Aborts `killed` if the process of the thread is killed or exits before the result is disposed. */
  add(thread: number, killed: AbortController): Disposable;
}

export function createPendingRequests(clock: Clock): PendingRequests {
  const waiting = new Set<{ readonly thread: number; readonly killed: AbortController; process?: number }>();
  let cancel: (() => void) | undefined;
  const check = (): void => {
    for (const [thread, requests] of Map.groupBy(waiting, (request) => request.thread)) {
      // The thread of an asynchronous read can end before its process does.
      const process = requests[0]?.process ?? processOf(thread);
      const isKilled = [thread, process].some((id) => describeTask(id)?.isKilled) || isExiting(process);
      for (const request of requests) {
        request.process = process;
        if (isKilled) request.killed.abort(new Error('the reader was killed'));
      }
    }
    cancel = waiting.size > 0 ? clock.after(CHECK_EVERY_MS, check) : undefined;
  };
  return {
    count: () => waiting.size,
    add(thread, killed) {
      const request = { thread, killed };
      waiting.add(request);
      cancel ??= clock.after(CHECK_EVERY_MS, check);
      return { [Symbol.dispose]: () => void waiting.delete(request) };
    },
    [Symbol.dispose]: () => cancel?.(),
  };
}
