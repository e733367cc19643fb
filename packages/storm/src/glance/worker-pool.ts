import type { IncomingMessage, RequestListener, ServerResponse } from 'node:http';
import { createSemaphore, type Clock } from '@quarry/runtime';

/** The time for which the proxy in front of a real Glance lets a request wait for a worker. */
export const MAX_WAIT_MS = 60_000;

/**
 * Workers as those of uWSGI: a request to Glance's API holds one until its answer has ended, or its connection has.
 * The stand-ins for Nova and Keystone need none. Without `workers` there is no limit.
 */
export function withWorkers(
  clock: Pick<Clock, 'after'>,
  workers: number | undefined,
  respond: (request: IncomingMessage, response: ServerResponse) => Promise<void>,
): RequestListener {
  const pool = workers === undefined ? undefined : createSemaphore(workers);
  const serve = async (request: IncomingMessage, response: ServerResponse): Promise<void> => {
    if (!pool || !request.url?.startsWith('/v2/')) return await respond(request, response);
    const left = new AbortController();
    const closed = new Promise((resolve) => response.once('close', resolve));
    const cancelReset = clock.after(MAX_WAIT_MS, () => response.socket?.resetAndDestroy());
    response.once('close', () => {
      cancelReset();
      left.abort(new Error('the connection has ended'));
    });
    await pool.run(async () => {
      cancelReset();
      await respond(request, response);
      await closed;
    }, left);
  };
  // After an error the client has gone, or the disk has failed.
  return (request, response) => void serve(request, response).catch(() => response.destroy());
}
