import http, { type IncomingMessage, type ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { errorCode } from '@quarry/runtime';
import { route } from './exchange.ts';
import type { GatewayNumbers } from './options.ts';

/** Maximum number of requests that a client may send on one connection before it has read the first answer. */
const MAX_PIPELINED = 16;

interface Connection {
  /** The request that is being answered, then those that wait for it. */
  readonly requests: { readonly request: IncomingMessage; readonly begin: () => void; isAccepted: boolean }[];
}

/**
 * The connections of all clients. Any process on the host can connect, so a new connection is never refused while there
 * is one that does nothing useful: that one is closed instead.
 */
export interface ClientConnections {
  add(socket: Socket): void;
  /** Calls `begin` when all earlier requests of the connection are answered. */
  answer(request: IncomingMessage, response: ServerResponse, begin: () => void): void;
  /**
   * Glance has accepted the caller of the current request: its connection stays open for as long as the request takes.
   */
  accept(socket: Socket): void;
}

export function createClientConnections(maxConnections: number): ClientConnections {
  /** Sorted by the last start or end of a request, oldest first. */
  const connections = new Map<Socket, Connection>();
  const close = (socket: Socket): void => {
    connections.delete(socket);
    socket.destroy();
  };
  const moveToEnd = (socket: Socket, connection: Connection): void => {
    if (connections.delete(socket)) connections.set(socket, connection);
  };
  return {
    add(socket) {
      socket.once('close', () => connections.delete(socket));
      if (connections.size >= maxConnections) {
        const leastUseful = find(connections, 'client') ?? find(connections, 'glance');
        if (!leastUseful) return void socket.destroy();
        close(leastUseful);
      }
      connections.set(socket, { requests: [] });
    },
    answer(request, response, begin) {
      const { socket } = request;
      const connection = connections.get(socket);
      if (!connection) return; // closed, but Node still parses what it had read
      const { requests } = connection;
      response.once('close', () => {
        requests.shift();
        moveToEnd(socket, connection);
        if (!socket.destroyed) requests[0]?.begin();
      });
      requests.push({ request, begin, isAccepted: false });
      if (requests.length > MAX_PIPELINED) return close(socket);
      if (requests.length > 1) return;
      moveToEnd(socket, connection);
      begin();
    },
    accept(socket) {
      const current = connections.get(socket)?.requests[0];
      if (current) current.isAccepted = true;
    },
  };
}

function find(connections: ReadonlyMap<Socket, Connection>, awaited: 'client' | 'glance'): Socket | undefined {
  for (const [socket, connection] of connections) if (awaitedBy(connection) === awaited) return socket;
  return undefined;
}

/** Who has to act next on a connection. Undefined if Glance has accepted the caller: then it does something useful. */
function awaitedBy({ requests: [current] }: Connection): 'client' | 'glance' | undefined {
  if (!current) return 'client'; // idle, or its headers are incomplete
  if (current.isAccepted) return undefined;
  const { complete, method = '', url = '' } = current.request;
  // The data of an upload is not read before Glance has accepted the caller.
  return complete || route(method, url).kind === 'file-put' ? 'glance' : 'client';
}

export function createServer(numbers: GatewayNumbers, onRequest: http.RequestListener): http.Server {
  const server = http.createServer({
    maxHeaderSize: numbers.maxHeaderBytes,
    highWaterMark: numbers.socketBufferBytes,
    keepAliveTimeout: numbers.idleConnectionMs,
    // On a slow link a snapshot takes hours. Without its own limit, Node would not limit the headers either.
    requestTimeout: 0,
    headersTimeout: numbers.idleConnectionMs,
    connectionsCheckingInterval: numbers.idleConnectionMs,
    noDelay: true,
    // Detects clients that vanish without closing the connection.
    keepAlive: true,
    keepAliveInitialDelay: numbers.stallMs,
    // Glance decides whether a request needs a Host header.
    requireHostHeader: false,
  });
  server.on('request', onRequest);
  // Glance answers `Expect: 100-continue`, not Node in its place.
  server.on('checkContinue', onRequest);
  server.on('checkExpectation', onRequest);
  server.on('clientError', refuse);
  return server;
}

const REFUSALS: Readonly<Record<string, string>> = {
  HPE_HEADER_OVERFLOW: '431 Request Header Fields Too Large',
  ERR_HTTP_REQUEST_TIMEOUT: '408 Request Timeout',
};

/**
 * Refuses requests that are not HTTP, too slow or too large. The error contains the received bytes, maybe with a token,
 * so nothing of it is logged.
 */
function refuse(error: Error, socket: Socket & { readonly _httpMessage?: ServerResponse | null }): void {
  // During a response, a second response would look like a part of its body.
  if (!socket.writable || socket._httpMessage) return void socket.destroy();
  const status = REFUSALS[errorCode(error) ?? ''] ?? '400 Bad Request';
  socket.end(`HTTP/1.1 ${status}\r\nContent-Type: text/plain\r\nContent-Length: 0\r\nConnection: close\r\n\r\n`);
}
