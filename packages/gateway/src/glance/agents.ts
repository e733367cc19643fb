/** The HTTP agents for Glance. They only manage connections, which each request opens itself, with or without TLS. */
import http from 'node:http';
import type { Socket } from 'node:net';
import { callbackify } from 'node:util';
import type { Clock } from '@quarry/runtime';
import { gatewayDefaults } from '../options.ts';

export interface AgentRequestOptions extends http.RequestOptions {
  /** Called if the agent has no idle connection for this request. */
  readonly connect: () => Promise<Socket>;
}

type Done = (error?: Error | null) => void;

/** Creates an agent that reuses connections. */
export function createKeepAliveAgent(): http.Agent {
  // Close idle connections quickly, because firewalls expire them and then silently drop their packets.
  const { idleUpstreamMs: timeout, maxIdleUpstreamConnections: maxFreeSockets } = gatewayDefaults;
  return createAgent({ keepAlive: true, maxFreeSockets, timeout, scheduling: 'lifo' }, (socket) => socket);
}

/** Creates an agent that opens a new connection for each request. See `deferWriteErrors` for `graceMs`. */
export function createUploadAgent(clock: Clock, graceMs: number): http.Agent {
  // Enable keep-alive only to avoid sending `Connection: close`. With that header, a server that responds in the middle
  // of a body would close with unread data, and the resulting reset can overtake the response.
  const agent = createAgent({ keepAlive: true }, (socket) => deferWriteErrors(socket, clock, graceMs));
  agent.maxFreeSockets = 0; // the constructor would replace 0 with its default
  return agent;
}

function createAgent(options: http.AgentOptions, prepare: (socket: Socket) => Socket): http.Agent {
  const agent = new http.Agent(options);
  const connect = callbackify(async (request: AgentRequestOptions) => prepare(await request.connect()));
  agent.createConnection = (request, done) => {
    if (done) connect(request as AgentRequestOptions, done);
    return undefined;
  };
  return agent;
}

/**
 * Defers a socket's write errors until its readable side has also ended, or until `graceMs` has elapsed. When a server
 * responds in the middle of an upload and then closes, the connection is reset. A standard socket destroys itself on the
 * next write, which loses the unread response (a 413, for example).
 *
 * The methods are replaced in place, because a stream between TLS and the socket would copy every byte again.
 */
function deferWriteErrors(socket: Socket, clock: Clock, graceMs: number): Socket {
  const deferred = (done: Done): Done => {
    return (error) => {
      if (!error || socket.readableEnded || socket.destroyed) return done(error);
      const fail = (): void => {
        cancel();
        socket.off('end', fail).off('close', fail);
        done(error);
      };
      const cancel = clock.after(graceMs, fail);
      socket.on('end', fail).on('close', fail);
    };
  };
  const write = socket._write.bind(socket);
  const writev = socket._writev?.bind(socket);
  socket._write = (chunk, encoding, done) => write(chunk, encoding, deferred(done));
  socket._writev = (chunks, done) => writev?.(chunks, deferred(done));
  return socket;
}
