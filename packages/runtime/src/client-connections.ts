import type { ServerResponse } from 'node:http';
import type { Server, Socket } from 'node:net';
import type { Clock } from './clock.ts';
import { createKeyedSemaphore, createSemaphore, untilAborted } from './concurrency.ts';
import { openFileLimit } from './files.ts';
import { createConnectionQueue } from './connection-queue.ts';

/**
 * The connections of HTTP servers that strangers can reach. A limited number is served, and the others wait for their
 * turn. While some wait, connections that have had their time are closed. So a flood delays a client, but cannot take
 * its place before it has shown its token, and clients without a valid token never displace one that has one.
 */
export interface ClientConnections {
  /** Call this before the server listens. It may use TLS. */
  guard(server: Server): void;
  /** Calls `begin` when all earlier requests of the connection are answered. */
  answer(response: ServerResponse, begin: () => void, token?: string): void;
  /** The token of this request is valid. Call this before the headers of the answer are written. */
  accept(response: ServerResponse, caller: string): void;
  /** Closes all connections, also those that wait. */
  close(): void;
}

interface ConnectionLimits {
  /** Maximum number of connections that are served. Sixteen times as many may wait. */
  readonly maxConnections: number;
  /** Fraction of the process's file descriptors that clients may use up. It can lower both numbers. */
  readonly fileShare: number;
  /** Milliseconds that a client has for its request while others wait. */
  readonly requestMs: number;
  /** This many accepted requests run to their end, however few file descriptors there are. */
  readonly keptRequests?: number;
  /** Called at most once a minute while connections wait. */
  readonly onCrowded?: (waiting: number) => void;
}

/** Maximum number of requests that a client may send on one connection before it has read the first answer. */
const MAX_PIPELINED = 16;
/** Milliseconds that the check of a token may take while others wait. */
const CHECK_MS = 5000;
/** The speed of an accepted request is not evaluated before it is this many milliseconds old. */
const MEASURE_MS = 1000;
/** Maximum number of requests whose check runs with the same token. Nova opens up to 64 connections. */
const MAX_CHECKS_PER_TOKEN = 64;
const SWEEP_MS = 50;
const REPORT_MS = 60_000;

interface Request {
  readonly response: ServerResponse;
  readonly begin: () => void;
  readonly token: string | undefined;
  /** Whether the client wants to use the connection again. */
  readonly isKept: boolean;
  /** Aborts when the request is accepted or has ended. */
  readonly checked: AbortController;
}

interface Connection {
  readonly socket: Socket;
  /** The request that is being answered, then those that wait for it. */
  readonly requests: Request[];
  /** Undefined until a token was accepted. */
  caller?: string;
  /**
   * When the connection got its place, or its request began or was accepted. Infinity while the request waits for its
   * turn, and -Infinity while it waits behind too many with the same token.
   */
  sinceMs: number;
  bytesBefore: number;
}

export function createClientConnections(clock: Clock, limits: ConnectionLimits): ClientConnections {
  const files = (openFileLimit() ?? Infinity) * limits.fileShare;
  const places = Math.min(limits.maxConnections, Math.ceil(files / 4)); // a request may open another connection
  const waiting = createConnectionQueue<(socket: Socket) => void>(Math.min(16 * limits.maxConnections, files / 2));
  /** By name, because Node has no public link from a TLS socket to its TCP socket. */
  const served = new Map<string, Connection>();
  let reportedAtMs = -Infinity;
  let cancelSweep: (() => void) | undefined;

  const admit = (): void => {
    while (served.size < places) {
      const [socket, serve] = waiting.take() ?? [];
      if (!socket || !serve) return;
      const name = nameOf(socket);
      if (socket.destroyed || socket.remotePort === undefined) {
        socket.destroy(); // the client has reset it
        continue;
      }
      const connection: Connection = { socket, requests: [], sinceMs: clock.now(), bytesBefore: 0 };
      served.get(name)?.socket.destroy(); // the client has reset it, and uses its port again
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
  const beginNext = createBeginner(clock, () => waiting.size > 0);
  return {
    guard(server) {
      const listeners = server.listeners('connection');
      const serve = (socket: Socket): void => {
        for (const listener of listeners) listener.call(server, socket);
        socket.resume();
      };
      // Node's own listener would read at once. A socket that is not read costs almost no memory.
      Object.assign(server, { pauseOnConnect: true }).removeAllListeners('connection');
      server.on('connection', (socket) => {
        socket.on('error', () => {}); // a client may leave while it waits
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
 * Returns a function that begins the next request of a connection. Node accepts one connection in each turn of the
 * event loop. If strangers could fill a turn with their requests, new connections would stay in the kernel's queue. So
 * only one request of a stranger begins in each turn.
 */
function createBeginner(clock: Clock, isCrowded: () => boolean): (connection: Connection) => void {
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
      // The client leaves its place after this answer, unless its token is accepted.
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
    perToken(next.token ?? next, check, next.checked).catch(() => {}); // the connection has closed
  };
}

/**
 * Returns the connections that may be closed, the least useful first. Accepted ones are among them only as far as they
 * have more than half of all places: first those of a caller with very many, then the slowest.
 */
function findOverdue(all: readonly Connection[], nowMs: number, limits: ConnectionLimits): readonly Connection[] {
  const { requestMs, keptRequests = 0 } = limits;
  const strangers = all.filter(({ caller }) => caller === undefined);
  const late = strangers.filter((one) => nowMs - one.sinceMs >= (isRequesting(one) ? CHECK_MS : requestMs));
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
  return [...late.sort((a, b) => Number(isRequesting(a)) - Number(isRequesting(b))), ...slow.map(({ one }) => one)];
}

/** Whether a request waits for the check of its token. The data of an upload is not read before that. */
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
