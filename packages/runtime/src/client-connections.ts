import type { ServerResponse } from 'node:http';
import type { Server, Socket } from 'node:net';
import type { Clock } from './clock.ts';
import { createKeyedSemaphore, createSemaphore, untilAborted } from './concurrency.ts';
import { openFileLimit } from './files.ts';
import { createConnectionQueue } from './connection-queue.ts';

/**
 * Admission control for HTTP servers that unauthenticated clients can reach. A limited number of connections is served,
 * and the rest are queued. While any are queued, connections that exceed their time limit are closed. A flood of
 * connections can therefore delay a client, but cannot disconnect it before it has had time to present its token.
 * Authenticated connections are closed only if they occupy more than half of the slots.
 */
export interface ClientConnections {
  /** Puts a server under admission control. Call this before it starts listening. TLS servers are supported. */
  guard(server: Server): void;
  /** Queues a request, and calls `begin` once all earlier requests on its connection have been responded to. */
  answer(response: ServerResponse, begin: () => void, token?: string): void;
  /** Marks this request's token as valid. Call this before writing the response headers. */
  accept(response: ServerResponse, caller: string): void;
  /** Closes all connections, including queued ones. */
  close(): void;
}

interface ConnectionLimits {
  /** Maximum number of connections served concurrently. Sixteen times as many can be queued. */
  readonly maxConnections: number;
  /** Fraction of the process's file descriptors that clients can use. This can lower the served and queued limits. */
  readonly fileShare: number;
  /** Time in milliseconds that a client has to send its request while other connections are queued. */
  readonly requestMs: number;
  /** This many authenticated requests are always allowed to finish, even if file descriptors are scarce. */
  readonly keptRequests?: number;
  /** Called at most once a minute while connections are queued. */
  readonly onCrowded?: (waiting: number) => void;
}

/** Maximum number of pipelined requests per connection. */
const MAX_PIPELINED = 16;
/** Time limit for validating a token while other connections are queued. */
const CHECK_MS = 5000;
/** An authenticated request's throughput is not evaluated until the request is this old. */
const MEASURE_MS = 1000;
/** Maximum number of concurrent validations of the same token. Nova opens up to 64 connections. */
const MAX_CHECKS_PER_TOKEN = 64;
const SWEEP_MS = 50;
const REPORT_MS = 60_000;

interface Request {
  readonly response: ServerResponse;
  readonly begin: () => void;
  readonly token: string | undefined;
  /** Whether the client requested keep-alive. */
  readonly isKept: boolean;
  /** Aborted once the request is authenticated or has finished. */
  readonly checked: AbortController;
}

interface Connection {
  readonly socket: Socket;
  /** The request in progress, followed by the pipelined requests behind it. */
  readonly requests: Request[];
  /** Undefined until a token has been accepted on this connection. */
  caller?: string;
  /**
   * The start of the connection's current phase: its admission, the start of its request, or its authentication.
   * Infinity while the request waits for its turn to start, so that it never times out. -Infinity while too many
   * requests with the same token are being validated, so that it is closed first.
   */
  sinceMs: number;
  bytesBefore: number;
}

export function createClientConnections(clock: Clock, limits: ConnectionLimits): ClientConnections {
  const files = (openFileLimit() ?? Infinity) * limits.fileShare;
  const slots = Math.min(limits.maxConnections, Math.ceil(files / 4)); // a request may open another connection
  const waiting = createConnectionQueue<(socket: Socket) => void>(Math.min(16 * limits.maxConnections, files / 2));
  /** Keyed by addresses and ports, because Node.js has no public API to get from a TLS socket to its TCP socket. */
  const served = new Map<string, Connection>();
  let reportedAtMs = -Infinity;
  let cancelSweep: (() => void) | undefined;

  const admit = (): void => {
    while (served.size < slots) {
      const [socket, serve] = waiting.take() ?? [];
      if (!socket || !serve) return;
      const name = nameOf(socket);
      if (socket.destroyed || socket.remotePort === undefined) {
        socket.destroy(); // reset by the client
        continue;
      }
      const connection: Connection = { socket, requests: [], sinceMs: clock.now(), bytesBefore: 0 };
      served.get(name)?.socket.destroy(); // stale: the client has reused this port
      served.set(name, connection);
      socket.once('close', () => {
        for (const { checked } of connection.requests) checked.abort(null);
        if (served.get(name) === connection) served.delete(name);
        admit();
      });
      serve(socket);
    }
    if (waiting.size > 0) cancelSweep ??= clock.after(SWEEP_MS, sweep);
  };
  const sweep = (): void => {
    cancelSweep = undefined;
    if (waiting.size > 0 && clock.now() - reportedAtMs >= REPORT_MS) {
      reportedAtMs = clock.now();
      limits.onCrowded?.(waiting.size);
    }
    const overdue = findOverdue([...served.values()], clock.now(), limits);
    for (const { socket } of overdue.slice(0, waiting.size)) socket.destroy();
    admit();
  };
  const beginNext = createRequestStarter(clock, () => waiting.size > 0);
  return {
    guard(server) {
      const listeners = server.listeners('connection');
      const serve = (socket: Socket): void => {
        for (const listener of listeners) listener.call(server, socket);
        socket.resume();
      };
      // Replace Node's listener, which would start reading immediately. An unread socket uses almost no memory.
      Object.assign(server, { pauseOnConnect: true }).removeAllListeners('connection');
      server.on('connection', (socket) => {
        socket.on('error', () => {}); // a queued client may disconnect
        waiting.add(socket, serve);
        admit();
      });
    },
    answer(response, begin, token) {
      const connection = served.get(nameOf(response.req.socket));
      if (!connection || connection.requests.length >= MAX_PIPELINED) return void response.req.socket.destroy();
      const request = { response, begin, token, isKept: response.shouldKeepAlive, checked: new AbortController() };
      response.once('close', () => {
        request.checked.abort(null);
        connection.requests.shift();
        if (response.shouldKeepAlive) beginNext(connection);
      });
      if (connection.requests.push(request) === 1) beginNext(connection);
    },
    accept(response, caller) {
      const connection = served.get(nameOf(response.req.socket));
      const current = connection?.requests[0];
      if (!connection || current?.response !== response) return;
      current.checked.abort(null);
      if (!response.headersSent) response.shouldKeepAlive = current.isKept;
      Object.assign(connection, { caller, sinceMs: clock.now(), bytesBefore: bytesOf(connection.socket) });
    },
    close() {
      cancelSweep?.();
      while (waiting.size > 0) waiting.take()?.[0].destroy();
      for (const { socket } of served.values()) socket.destroy();
    },
  };
}

/**
 * Returns a function that starts a connection's next request. Only one unauthenticated request starts per event loop
 * iteration. Node.js accepts one connection per iteration, so if unauthenticated requests could make iterations slow,
 * new connections would be stuck in the kernel's backlog.
 */
function createRequestStarter(clock: Clock, isCrowded: () => boolean): (connection: Connection) => void {
  const turns = createSemaphore(1);
  const perToken = createKeyedSemaphore(MAX_CHECKS_PER_TOKEN);
  return (connection) => {
    const {
      requests: [next],
      caller,
      socket,
    } = connection;
    if (!next || socket.destroyed) return;
    if (caller !== undefined) return next.begin();
    const takeTurn = async (): Promise<void> => {
      if (socket.destroyed) return;
      connection.sinceMs = clock.now();
      // Free the slot after this response, unless the client's token is accepted.
      if (isCrowded()) next.response.shouldKeepAlive = false;
      next.begin();
      await new Promise(setImmediate);
    };
    const check = async (): Promise<void> => {
      connection.sinceMs = Infinity;
      await turns.run(takeTurn);
      await untilAborted(next.checked.signal);
    };
    connection.sinceMs = -Infinity;
    perToken(next.token ?? next, check, next.checked).catch(() => {}); // the connection closed
  };
}

/**
 * Returns the connections that can be closed, least useful first. Unauthenticated connections that are past their
 * deadline come first. Authenticated connections follow, but only the excess over half of all connections: first those
 * of callers that hold more than an eighth of all connections, then those waiting on the client, then the slowest.
 */
function findOverdue(all: readonly Connection[], nowMs: number, limits: ConnectionLimits): readonly Connection[] {
  const { requestMs, keptRequests = 0 } = limits;
  const unauthenticated = all.filter(({ caller }) => caller === undefined);
  const timedOut = unauthenticated.filter((one) => nowMs - one.sinceMs >= (isRequesting(one) ? CHECK_MS : requestMs));
  const accepted = all.filter(({ caller }) => caller !== undefined);
  const byCaller = Map.groupBy(accepted, ({ caller }) => caller);
  const slow = accepted
    .map((one) => ({
      one,
      isGreedy: Number((byCaller.get(one.caller)?.length ?? 0) > Math.max(1, all.length / 8)),
      isStalled: Number(awaitsClient(one)),
      speed: (bytesOf(one.socket) - one.bytesBefore) / (1 + nowMs - one.sinceMs),
    }))
    .sort((a, b) => b.isGreedy - a.isGreedy || b.isStalled - a.isStalled || a.speed - b.speed)
    .slice(0, Math.max(0, accepted.length - Math.ceil(all.length / 2)))
    .filter(({ one }, rank) => one.requests.length === 0 || rank < accepted.length - keptRequests)
    .filter(({ one, isGreedy }) => isGreedy || nowMs - one.sinceMs >= MEASURE_MS);
  return [...timedOut.sort((a, b) => Number(isRequesting(a)) - Number(isRequesting(b))), ...slow.map(({ one }) => one)];
}

/** Returns whether the request is waiting for token validation. An upload's body is not read until then. */
function isRequesting({ requests: [current] }: Connection): boolean {
  const request = current?.response.req;
  return request !== undefined && !current?.response.headersSent && (request.complete || request.method === 'PUT');
}

function awaitsClient({ requests: [current] }: Connection): boolean {
  if (!current) return true;
  const { writableLength, req: request } = current.response;
  return writableLength > 0 || (!request.complete && request.readableLength === 0);
}

function bytesOf(socket: Socket): number {
  return socket.bytesRead + socket.bytesWritten;
}

function nameOf(socket: Socket): string {
  return `${socket.remoteAddress} ${socket.remotePort} ${socket.localAddress} ${socket.localPort}`;
}
