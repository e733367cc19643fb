import { once } from 'node:events';
import { createServer, request as send } from 'node:http';
import type { AddressInfo } from 'node:net';
import { pipeline } from 'node:stream';
import { json } from 'node:stream/consumers';
import { summaryPaths } from '@quarry/summaries';
import type { SessionSummary } from '@quarry/summaries';
import type { Lifecycle } from '@quarry/runtime';

/** The page and what it reads. The socket gives every caller all rights, so nothing else may pass. */
const READ_ONLY = /^\/(page\.js|look\.css|v1\/(images|audit|summary(\/[\w-]+)+)(\?.*)?)?$/;
/** With these headers, the daemon refuses requests of other web sites. Some others would make `send` throw. */
const SITE_HEADERS = ['host', 'origin', 'sec-fetch-site'];

/**
 * Serves the console of a daemon on loopback, because a browser cannot reach the daemon's network namespace. The
 * console shows only the invented images of a storm, so it needs no token. Resolves to its address.
 */
export async function forwardConsole(socketPath: string, lifecycle: Lifecycle): Promise<string> {
  const server = createServer(({ method, url: path = '', headers: all }, response) => {
    if (method !== 'GET' || !READ_ONLY.test(path)) {
      const error = { message: 'the console of a storm can only read' };
      return void response.writeHead(403, { 'content-type': 'application/json' }).end(JSON.stringify({ error }));
    }
    const headers = Object.fromEntries(Object.entries(all).filter(([name]) => SITE_HEADERS.includes(name)));
    const forwarded = send({ socketPath, path, headers, agent: false }, (answer) => {
      if (path !== summaryPaths.session || answer.statusCode !== 200)
        return void pipeline(answer, response.writeHead(answer.statusCode ?? 502, answer.headers), () => {});
      response.setHeader('content-type', 'application/json');
      json(answer).then(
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
