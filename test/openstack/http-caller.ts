import { Agent, request, type ClientRequest, type IncomingHttpHeaders } from 'node:http';
import { chunksOf } from '@quarry/rig/openstack';

/** A raw HTTP client that does not retry, follow redirects, decompress responses or reject error statuses. */
export interface HttpCaller {
  call(method: string, path: string, what?: HttpRequest): Promise<HttpResponse>;
  close(): void;
}

export interface HttpRequest {
  readonly headers?: Readonly<Record<string, string>>;
  /** Sent with a Content-Length, except that an array is sent with chunked transfer encoding. */
  readonly body?: string | Buffer | readonly Buffer[];
}

export interface HttpResponse {
  readonly status: number;
  readonly headers: IncomingHttpHeaders;
  readonly body: Buffer;
}

/** uWSGI never sends `100 Continue`, so the client sends the body anyway after this delay. */
const CONTINUE_MS = 200;

/** Writes one chunk per tick. Node.js merges writes from the same tick, and uWSGI rejects chunks larger than 1 MiB. */
function writeChunks(outgoing: ClientRequest, [chunk, ...rest]: readonly Uint8Array[]): void {
  if (chunk) outgoing.write(chunk);
  if (rest.length === 0) outgoing.end();
  else process.nextTick(writeChunks, outgoing, rest);
}

/** Requests without a body share one connection for as long as the server keeps it open. */
export function createHttpCaller(url: string): HttpCaller {
  const agent = new Agent({ keepAlive: true, maxSockets: 1 });
  return {
    async call(method, path, { headers = {}, body } = {}) {
      // Requests with a body use their own connection. Glance closes the connection if it has not read the body,
      // sometimes only after the next request has been sent.
      const own = body === undefined ? undefined : new Agent({ keepAlive: true, maxSockets: 1 });
      const response = await new Promise<HttpResponse>((resolve, reject) => {
        const { hostname, port } = new URL(url);
        const outgoing = request({ agent: own ?? agent, hostname, port, method, path, headers }, (response) => {
          const parts: Buffer[] = [];
          response.on('data', (part: Buffer) => parts.push(part));
          response.on('error', reject);
          response.on('end', () => {
            resolve({ status: response.statusCode ?? 0, headers: response.headers, body: Buffer.concat(parts) });
          });
        });
        outgoing.on('error', reject);
        const send = (): void => {
          if (!Array.isArray(body)) return void outgoing.end(body);
          writeChunks(
            outgoing,
            (body as readonly Buffer[]).flatMap((part) => [...chunksOf(part)]),
          );
        };
        if (headers.expect === undefined) return send();
        const timer = setTimeout(() => outgoing.emit('continue'), CONTINUE_MS);
        outgoing.once('continue', send).once('close', () => clearTimeout(timer));
        return outgoing.flushHeaders();
      });
      own?.destroy();
      return response;
    },
    close: () => agent.destroy(),
  };
}
