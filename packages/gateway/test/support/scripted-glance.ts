import { once } from 'node:events';
import { createServer, type AddressInfo, type Server, type Socket } from 'node:net';

/** A request exactly as it arrived on the wire. */
export interface WireRequest {
  readonly method: string;
  readonly target: string;
  /** The raw header lines, without the request line. */
  readonly lines: readonly string[];
  /** Headers keyed by lowercase name. If a header is repeated, the last value wins. */
  readonly headers: Readonly<Record<string, string>>;
  /** The raw bytes after the headers. Chunked bodies are not decoded. */
  readonly body: AsyncIterable<Buffer>;
  readonly socket: Socket;
  /** Zero-based index of the connection that carried the request. */
  readonly connection: number;
}

export interface ScriptedGlance {
  readonly url: string;
  readonly port: number;
  readonly requests: WireRequest[];
  readonly sockets: Set<Socket>;
  /** Total number of connections accepted so far. */
  readonly connections: number;
  /** Refuses new connections, but leaves existing ones open. */
  refuse(): Promise<void>;
  close(): Promise<void>;
}

/**
 * Starts a fake Glance that writes exact bytes, so that tests can send responses that a real Glance never would. The
 * handler runs for each request. A connection can carry multiple requests if the responses have a Content-Length.
 */
export async function startScriptedGlance(
  answer: (request: WireRequest) => void | Promise<void>,
): Promise<ScriptedGlance> {
  const requests: WireRequest[] = [];
  const sockets = new Set<Socket>();
  let connections = 0;
  const server: Server = createServer((socket) => {
    sockets.add(socket);
    socket.on('close', () => sockets.delete(socket));
    socket.setMaxListeners(0).on('error', () => {}); // each request on a connection adds listeners
    const connection = connections++;
    let head = Buffer.alloc(0);
    let bodyLeft = 0;
    let push: ((bytes: Buffer | undefined) => void) | undefined;
    const onData = (bytes: Buffer): void => {
      if (bodyLeft > 0) {
        const ours = bytes.subarray(0, bodyLeft);
        bodyLeft -= ours.length;
        push?.(ours);
        if (bodyLeft === 0) push?.(undefined);
        if (ours.length < bytes.length) onData(bytes.subarray(ours.length));
        return;
      }
      head = Buffer.concat([head, bytes]);
      const end = head.indexOf('\r\n\r\n');
      if (end < 0) return;
      const [first = '', ...lines] = head.subarray(0, end).toString('latin1').split('\r\n');
      const rest = head.subarray(end + 4);
      head = Buffer.alloc(0);
      const [method = '', target = ''] = first.split(' ');
      const headers = Object.fromEntries(
        lines.map((line) => [line.slice(0, line.indexOf(':')).toLowerCase(), line.slice(line.indexOf(':') + 1).trim()]),
      );
      // Chunked bodies are not parsed, so their end is unknown and such a connection can carry only one request.
      bodyLeft = headers['transfer-encoding'] ? Infinity : Number(headers['content-length'] ?? 0);
      const queue: (Buffer | undefined)[] = [];
      let wake: (() => void) | undefined;
      push = (block) => {
        queue.push(block);
        wake?.();
      };
      socket.on('end', () => push?.(undefined));
      socket.on('close', () => push?.(undefined));
      if (bodyLeft === 0) push(undefined);
      const body = (async function* () {
        for (;;) {
          while (queue.length === 0) {
            await new Promise<void>((resolve) => {
              wake = resolve;
            });
          }
          const block = queue.shift();
          if (block === undefined) return;
          yield block;
        }
      })();
      const request = { method, target, lines, headers, body, socket, connection };
      requests.push(request);
      Promise.resolve(answer(request)).catch((error: unknown) => socket.destroy(error as Error));
      if (rest.length > 0) onData(rest);
    };
    socket.on('data', onData);
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  const { port } = server.address() as AddressInfo;
  let refused: Promise<void> | undefined;
  const refuse = (): Promise<void> =>
    (refused ??= new Promise((resolve) => {
      server.close(() => {});
      resolve();
    }));
  return {
    url: `http://127.0.0.1:${port}`,
    port,
    requests,
    sockets,
    get connections() {
      return connections;
    },
    refuse,
    async close() {
      await refuse();
      for (const socket of sockets) socket.destroy();
    },
  };
}

/** Writes a response with a Content-Length header. */
export function reply(
  { socket }: Pick<WireRequest, 'socket'>,
  status: string,
  headers: readonly (readonly [string, string])[],
  body: Uint8Array | string = '',
): void {
  const bytes = Buffer.from(body as string);
  const lines = [...headers.map(([name, value]) => `${name}: ${value}\r\n`), `Content-Length: ${bytes.length}\r\n`];
  socket.write(`HTTP/1.1 ${status}\r\n${lines.join('')}\r\n`);
  if (bytes.length > 0) socket.write(bytes);
}
