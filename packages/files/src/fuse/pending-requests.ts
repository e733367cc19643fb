/**
 * Detects killed senders of pending requests. A process cannot exit while a FUSE server holds one of its requests, and
 * for direct I/O reads the kernel does not notify the server of a signal. The server therefore polls the senders
 * itself.
 */
import type { Clock } from '@quarry/runtime';
import { describeTask, isExiting, processOf } from './processes.ts';

const CHECK_EVERY_MS = 250;

export interface PendingRequests extends Disposable {
  count(): number;
  /** Aborts `killed` if the thread's process is killed or exits before the returned object is disposed. */
  add(thread: number, killed: AbortController): Disposable;
}

export function createPendingRequests(clock: Clock): PendingRequests {
  const waiting = new Set<{ readonly thread: number; readonly killed: AbortController; process?: number }>();
  let cancel: (() => void) | undefined;
  const check = (): void => {
    for (const [thread, requests] of Map.groupBy(waiting, (request) => request.thread)) {
      // Remember the process, because the thread that issued an asynchronous read can exit before its process does.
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
