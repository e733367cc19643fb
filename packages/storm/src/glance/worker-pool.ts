import type { ServerResponse } from 'node:http';
import { createSemaphore, type Clock } from '@quarry/runtime';

/** The time for which the proxy in front of a real Glance lets a request wait for a worker. */
export const MAX_WAIT_MS = 60_000;

/** Runs `respond` when a worker is free. Rejects if the client leaves before, or if its connection is reset. */
export type WorkerPool = (response: ServerResponse, respond: () => Promise<void>) => Promise<void>;

/** Workers as those of uWSGI: a request holds one until its answer has ended, or its connection has. */
export function createWorkerPool(clock: Pick<Clock, 'after'>, workers: number): WorkerPool {
  const pool = createSemaphore(workers);
  return async (response, respond) => {
    const left = new AbortController();
    const closed = new Promise((resolve) => response.once('close', resolve));
    const cancelReset = clock.after(MAX_WAIT_MS, () => response.socket?.resetAndDestroy());
    response.once('close', () => {
      cancelReset();
      left.abort(new Error('the connection has ended'));
    });
    await pool.run(async () => {
      cancelReset();
      await respond();
      await closed;
    }, left);
  };
}
