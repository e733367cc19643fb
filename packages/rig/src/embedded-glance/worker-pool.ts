import type { IncomingMessage, RequestListener, ServerResponse } from 'node:http';
import { createSemaphore, type Clock } from '@quarry/runtime';

/** How long the proxy in front of a real Glance lets a request wait for a worker. */
export const MAX_WAIT_MS = 60_000;

/**
 * Emulates uWSGI's worker pool: each Glance API request occupies a worker until its response completes or its
 * connection closes. Requests to the Nova and Keystone stand-ins bypass the pool. If `workers` is undefined,
 * concurrency is unlimited.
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
      left.abort(new Error('the connection was closed'));
    });
    await pool.run(async () => {
      cancelReset();
      await respond(request, response);
      await closed;
    }, left);
  };
  // An error means that the client disconnected or the disk failed, so just drop the connection.
  return (request, response) => void serve(request, response).catch(() => response.destroy());
}
