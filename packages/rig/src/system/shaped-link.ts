/** A rate-limited TCP proxy that emulates a network link between local processes and counts the bytes that cross it. */
import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import type { AddressInfo, Server, Socket } from 'node:net';
import { Transform } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import { createTokenBucket } from '@quarry/runtime';
import type { Clock, TokenBucket } from '@quarry/runtime';

export interface ShapedLinkOptions {
  /** Rate limit per direction, shared by all connections. */
  readonly rateBytesPerSecond: number;
  /** Ports of the local servers behind the link. */
  readonly targets: readonly number[];
  /** Returns whether the rate limit applies at the moment. Default: always. */
  readonly isShaped?: () => boolean;
}

export interface ShapedLink {
  /** The ports that clients connect to, in the same order as `targets`. */
  readonly ports: readonly number[];
  stats(): LinkStats;
  /** Resets all connections and stops listening. */
  close(): Promise<void>;
}

export interface LinkStats {
  /** Total number of connections accepted so far. */
  readonly connections: number;
  readonly openConnections: number;
  /** Bytes sent by the servers behind the link. */
  readonly downstreamBytes: number;
}

export async function createShapedLink(
  { clock }: { readonly clock: Clock },
  { rateBytesPerSecond, targets, isShaped = () => true }: ShapedLinkOptions,
): Promise<ShapedLink> {
  const burst = Math.max(64 * 1024, rateBytesPerSecond / 100);
  const createBucket = (): TokenBucket =>
    createTokenBucket({ tokensPerSecond: rateBytesPerSecond, burst, nowMs: clock.now() });
  const upstream = createBucket();
  const downstream = createBucket();
  const open = new Set<Socket>();
  let connections = 0;
  let downstreamBytes = 0;

  const pace = (bucket: TokenBucket, count: (bytes: number) => void): Transform =>
    new Transform({
      transform(chunk: Buffer, _encoding, pass) {
        const send = (): void => {
          count(chunk.length);
          pass(undefined, chunk);
        };
        const waitMs = isShaped() ? bucket.take(clock.now(), chunk.length) : 0;
        if (waitMs > 0) clock.after(waitMs, send);
        else send();
      },
    });

  const relay = (client: Socket, port: number): void => {
    connections += 1;
    const target = connect({ host: '127.0.0.1', port, allowHalfOpen: true, noDelay: true });
    open.add(client);
    client.once('close', () => open.delete(client));
    resetTogether(client, target);
    resetTogether(target, client);
    const ended = [
      pipeline(
        client,
        pace(upstream, () => {}),
        target,
      ),
      pipeline(
        target,
        pace(downstream, (bytes) => (downstreamBytes += bytes)),
        client,
      ),
    ];
    // The relay resets both ends of a broken connection, so the error needs no further handling.
    Promise.all(ended).catch(() => {});
  };

  const servers = await Promise.all(
    targets.map(async (port) => {
      const server = createServer({ allowHalfOpen: true, noDelay: true }, (client) => relay(client, port));
      server.listen(0, '127.0.0.1');
      await once(server, 'listening');
      return server;
    }),
  );
  return {
    ports: servers.map((server) => (server.address() as AddressInfo).port),
    stats: () => ({ connections, openConnections: open.size, downstreamBytes }),
    async close() {
      for (const client of open) client.resetAndDestroy();
      await Promise.all(servers.map(closeServer));
    },
  };
}

/** Resets `other` if `socket` closes abnormally, so that a truncated file does not look complete. */
function resetTogether(socket: Socket, other: Socket): void {
  const reset = (): void => {
    if (other.destroyed || (socket.readableEnded && socket.writableFinished)) return;
    // libuv cannot reset a socket that is already shutting down.
    if (other.writableEnded || other.connecting) other.destroy();
    else other.resetAndDestroy();
  };
  socket.once('error', reset);
  socket.once('close', reset);
}

async function closeServer(server: Server): Promise<void> {
  const closed = once(server, 'close');
  server.close();
  await closed;
}
