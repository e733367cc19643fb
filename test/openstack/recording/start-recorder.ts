import { once } from 'node:events';
import { connect, createServer, type AddressInfo, type Socket } from 'node:net';
import { parseExchanges, type Exchange } from './parse-exchanges.ts';

/** A proxy in front of an HTTP server that records all traffic without modifying it. */
export interface Recorder {
  /** The URL that clients use instead of the server's URL. */
  readonly url: string;
  /** Returns the exchanges recorded since the previous call, in the order in which the requests arrived. */
  take(): Exchange[];
  close(): Promise<void>;
}

interface Piece {
  /** Sequence number that orders the pieces across all connections. */
  readonly sequence: number;
  readonly bytes: Buffer;
}

interface Connection {
  readonly fromClient: Piece[];
  readonly fromServer: Piece[];
  isClosed: boolean;
  /** Number of this connection's exchanges that `take` has already returned. */
  taken: number;
}

export async function startRecorder(target: string): Promise<Recorder> {
  const { hostname, port } = new URL(target);
  const sockets = new Set<Socket>();
  let connections: Connection[] = [];
  let sequence = 0;
  const server = createServer({ allowHalfOpen: true, noDelay: true }, (client) => {
    const upstream = connect({ host: hostname, port: Number(port), allowHalfOpen: true, noDelay: true });
    const connection: Connection = { fromClient: [], fromServer: [], isClosed: false, taken: 0 };
    connections.push(connection);
    const pass = (from: Socket, to: Socket, pieces: Piece[]): void => {
      sockets.add(from);
      from.on('data', (bytes: Buffer) => {
        sequence += 1;
        pieces.push({ sequence, bytes }); // record before the receiver can see the bytes
        if (!to.write(bytes)) from.pause();
      });
      to.on('drain', () => from.resume());
      from.on('end', () => to.end());
      from.on('error', () => {}); // handled by the 'close' event that follows
      from.on('close', (hadError) => {
        sockets.delete(from);
        connection.isClosed = true;
        if (hadError) to.destroy();
      });
    };
    pass(client, upstream, connection.fromClient);
    pass(upstream, client, connection.fromServer);
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    take() {
      const placed = connections.flatMap((connection) => {
        const all = parseExchanges({
          fromClient: joined(connection.fromClient),
          fromServer: joined(connection.fromServer),
          isClosed: connection.isClosed,
        });
        const fresh = all.slice(connection.taken);
        connection.taken = all.length;
        return fresh.map(({ exchange, offset }) => ({ exchange, sequence: sequenceAt(connection.fromClient, offset) }));
      });
      connections = connections.filter(({ isClosed }) => !isClosed);
      return placed.toSorted((a, b) => a.sequence - b.sequence).map(({ exchange }) => exchange);
    },
    async close() {
      for (const socket of sockets) socket.destroy();
      server.close();
      await once(server, 'close');
    },
  };
}

function joined(pieces: readonly Piece[]): Buffer {
  return Buffer.concat(pieces.map(({ bytes }) => bytes));
}

function sequenceAt(pieces: readonly Piece[], offset: number): number {
  let end = 0;
  for (const { sequence, bytes } of pieces) {
    end += bytes.length;
    if (offset < end) return sequence;
  }
  throw new Error(`byte ${offset} is beyond the data recorded for this connection`);
}
