/**
 * An HTTP agent for uploads that preserves early error responses. When a server responds in the middle of an upload and
 * then closes, the connection is reset. A standard Node socket destroys itself on the next write, which loses the
 * unread response (a 413, for example). This agent's sockets read the response first.
 */
import http from 'node:http';
import https from 'node:https';
import { Socket, type TcpNetConnectOpts } from 'node:net';
import { Duplex } from 'node:stream';
import type { Clock } from '@quarry/runtime';

type Done = (error?: Error | null) => void;
type Chunks = Parameters<NonNullable<Socket['_writev']>>[0];

/** A socket that defers a write error until the readable side has also ended, or until `graceMs` has elapsed. */
class UploadSocket extends Socket {
  readonly #clock: Clock;
  readonly #graceMs: number;

  constructor(options: TcpNetConnectOpts, clock: Clock, graceMs: number) {
    super(options);
    this.#clock = clock;
    this.#graceMs = graceMs;
    this.connect(options);
  }

  override _write(chunk: unknown, encoding: BufferEncoding, done: Done): void {
    super._write(chunk, encoding, this.#deferred(done));
  }

  override _writev(chunks: Chunks, done: Done): void {
    super._writev?.(chunks, this.#deferred(done));
  }

  #deferred(done: Done): Done {
    return (error) => {
      if (!error || this.readableEnded || this.destroyed) return done(error);
      const fail = (): void => {
        cancel();
        this.off('end', fail).off('close', fail);
        done(error);
      };
      const cancel = this.#clock.after(this.#graceMs, fail);
      this.on('end', fail).on('close', fail);
    };
  }
}

/**
 * Wraps a socket in a plain stream. Given a real socket, TLS writes directly to its file descriptor, which would bypass
 * the write methods of `UploadSocket`.
 */
function asStream(socket: Socket): Duplex {
  const stream = new Duplex({
    read: () => void socket.resume(),
    write: (chunk: Uint8Array, _, done) => void socket.write(chunk, done),
    final: (done) => void socket.end(done),
    destroy(error, done) {
      socket.destroy();
      done(error);
    },
  });
  socket.on('data', (bytes) => stream.push(bytes) || socket.pause());
  socket.on('end', () => stream.push(null));
  socket.on('error', (error) => stream.destroy(error));
  return stream;
}

/** Creates an agent that opens a new connection for each request. See `UploadSocket` for `graceMs`. */
export function createUploadAgent(
  clock: Clock,
  { isTls, graceMs, ...options }: https.AgentOptions & { readonly isTls: boolean; readonly graceMs: number },
): http.Agent {
  class UploadAgent extends (isTls ? https.Agent : http.Agent) {
    override createConnection(given: https.RequestOptions): ReturnType<http.Agent['createConnection']> {
      const socket = new UploadSocket(given as TcpNetConnectOpts, clock, graceMs);
      if (!isTls) return socket;
      const tlsOptions = { ...given, socket: asStream(socket) };
      return super.createConnection(tlsOptions)?.once('close', () => socket.destroy());
    }
  }
  // Enable keep-alive only to avoid sending `Connection: close`. With that header, a server that responds in the middle
  // of a body would close with unread data, and the resulting reset can overtake the response.
  const agent = new UploadAgent({ ...options, keepAlive: true });
  agent.maxFreeSockets = 0; // the constructor would replace 0 with its default
  return agent;
}
