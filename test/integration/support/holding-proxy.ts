import { once } from 'node:events';
import { createServer, type IncomingMessage, request as sendRequest, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';

export interface HoldingProxy {
  readonly url: string;
  /** Delays every request whose path `matches`, until the result is disposed. */
  hold(matches: (path: string) => boolean): Disposable;
  /** Responds with 429 to every request whose path `matches`, until the result is disposed. */
  throttle(matches: (path: string) => boolean): Disposable;
  /** Responds with 500 to every request that `matches`, from now on. */
  fail(matches: (request: HoldingProxy['requests'][number]) => boolean): void;
  /** All requests so far, including throttled ones. */
  readonly requests: readonly Pick<IncomingMessage, 'method' | 'url' | 'headers'>[];
  stop(): Promise<void>;
}

/** Starts an HTTP proxy for `targetUrl`, so that a test can act before selected requests reach the server. */
export async function startHoldingProxy(targetUrl: string): Promise<HoldingProxy> {
  let held: { readonly matches: (path: string) => boolean; readonly released: Promise<void> } | undefined;
  let isThrottled: ((path: string) => boolean) | undefined;
  let isFailing: Parameters<HoldingProxy['fail']>[0] | undefined;
  const requests: HoldingProxy['requests'][number][] = [];
  async function forward(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const { url: path = '', method, headers } = request;
    requests.push({ method, url: path, headers });
    if (isThrottled?.(path)) return void response.writeHead(429, { 'retry-after': '60' }).end();
    if (isFailing?.(request)) return void response.writeHead(500).end();
    if (held?.matches(path)) await held.released;
    const forwarded = sendRequest(targetUrl + path, { method, headers, agent: false }, (reply) => {
      reply.on('error', () => response.destroy());
      reply.pipe(response.writeHead(reply.statusCode ?? 502, reply.headers));
    });
    forwarded.on('error', () => response.destroy());
    response.on('close', () => forwarded.destroy());
    request.pipe(forwarded);
  }
  const server = createServer((request, response) => void forward(request, response));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    hold(matches) {
      const { promise: released, resolve } = Promise.withResolvers<void>();
      held = { matches, released };
      return { [Symbol.dispose]: resolve };
    },
    throttle(matches) {
      isThrottled = matches;
      return { [Symbol.dispose]: () => (isThrottled = undefined) };
    },
    fail: (matches) => void (isFailing = matches),
    requests,
    stop: async () => server.close().closeAllConnections(),
  };
}
