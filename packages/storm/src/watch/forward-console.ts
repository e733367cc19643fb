import { once } from 'node:events';
import { createServer, request as send } from 'node:http';
import type { AddressInfo } from 'node:net';
import { pipeline } from 'node:stream';
import { json } from 'node:stream/consumers';
import { summaryPaths } from '@quarry/summaries';
import type { SessionSummary } from '@quarry/summaries';
import type { Lifecycle } from '@quarry/runtime';

/**
 * Allows only the console page and the endpoints that it reads. The control socket grants full privileges to every
 * caller, so nothing else must be forwarded.
 */
const READ_ONLY = /^\/(page\.js|look\.css|v1\/(images|audit|summary(\/[\w-]+)+)(\?.*)?)?$/;
/**
 * The daemon uses these headers to reject cross-site requests. Other headers are dropped, because some would make
 * `send` throw.
 */
const SITE_HEADERS = ['host', 'origin', 'sec-fetch-site'];

/**
 * Proxies a daemon's console to the loopback interface, because a browser cannot reach the daemon's network namespace.
 * No token is required, since the console shows only the load test's synthetic images. Resolves to the proxy's URL.
 */
export async function forwardConsole(socketPath: string, lifecycle: Lifecycle): Promise<string> {
  const server = createServer(({ method, url: path = '', headers: all }, response) => {
    if (method !== 'GET' || !READ_ONLY.test(path)) {
      const error = { message: 'the load test console is read-only' };
      return void response.writeHead(403, { 'content-type': 'application/json' }).end(JSON.stringify({ error }));
    }
    const headers = Object.fromEntries(Object.entries(all).filter(([name]) => SITE_HEADERS.includes(name)));
    const forwarded = send({ socketPath, path, headers, agent: false }, (upstream) => {
      if (path !== summaryPaths.session || upstream.statusCode !== 200)
        return void pipeline(upstream, response.writeHead(upstream.statusCode ?? 502, upstream.headers), () => {});
      response.setHeader('content-type', 'application/json');
      json(upstream).then(
        (session) =>
          response.end(JSON.stringify({ ...(session as SessionSummary), caller: 'storm', mayControl: false })),
        () => response.destroy(),
      );
    });
    response.on('close', () => forwarded.destroy());
    forwarded.on('error', () => response.destroy()).end();
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  lifecycle.onClose('the console', () => server.close().closeAllConnections());
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}/`;
}
