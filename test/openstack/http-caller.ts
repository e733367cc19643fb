import { Agent, request, type IncomingHttpHeaders } from 'node:http';
import { chunksOf } from '../glance/glance-client.ts';

/** HTTP as it is typed: nothing is retried, followed, unpacked or refused. */
export interface HttpCaller {
  call(method: string, path: string, what?: HttpRequest): Promise<HttpAnswer>;
  close(): void;
}

export interface HttpRequest {
  readonly headers?: Readonly<Record<string, string>>;
  /** Sent with its length; an array is sent in chunks without one. */
  readonly body?: string | Buffer | readonly Buffer[];
}

export interface HttpAnswer {
  readonly status: number;
  readonly headers: IncomingHttpHeaders;
  readonly body: Buffer;
}

/** uWSGI never sends `100 Continue`, so a client sends its body after this time. */
const CONTINUE_MS = 200;

/** Calls without a body go over one connection, as long as the server keeps it. */
export function createHttpCaller(url: string): HttpCaller {
  const agent = new Agent({ keepAlive: true, maxSockets: 1 });
  return {
    async call(method, path, { headers = {}, body } = {}) {
      // If Glance did not read a body, it closes the connection, sometimes after the next request was sent.
      const own = body === undefined ? undefined : new Agent({ keepAlive: true, maxSockets: 1 });
      const answer = await new Promise<HttpAnswer>((resolve, reject) => {
        const { hostname, port } = new URL(url);
        const outgoing = request({ agent: own ?? agent, hostname, port, method, path, headers }, (answer) => {
          const parts: Buffer[] = [];
          answer.on('data', (part: Buffer) => parts.push(part));
          answer.on('error', reject);
          answer.on('end', () => {
            resolve({ status: answer.statusCode ?? 0, headers: answer.headers, body: Buffer.concat(parts) });
          });
        });
        outgoing.on('error', reject);
        const send = (): void => {
          if (Array.isArray(body)) {
            for (const part of body as readonly Buffer[]) for (const chunk of chunksOf(part)) outgoing.write(chunk);
            outgoing.end();
          } else outgoing.end(body);
        };
        if (headers.expect === undefined) return send();
        const timer = setTimeout(() => outgoing.emit('continue'), CONTINUE_MS);
        outgoing.once('continue', send).once('close', () => clearTimeout(timer));
        return outgoing.flushHeaders();
      });
      own?.destroy();
      return answer;
    },
    close: () => agent.destroy(),
  };
}
