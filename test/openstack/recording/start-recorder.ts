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
  readonly turn: number;
  readonly bytes: Buffer;
}

interface Connection {
  readonly fromClient: Piece[];
  readonly fromServer: Piece[];
  isOver: boolean;
  /** Number of this connection's exchanges that `take` has already returned. */
  taken: number;
}

export async function startRecorder(target: string): Promise<Recorder> {
  const { hostname, port } = new URL(target);
  const sockets = new Set<Socket>();
  let connections: Connection[] = [];
  let turn = 0;
  const server = createServer({ allowHalfOpen: true, noDelay: true }, (client) => {
    const upstream = connect({ host: hostname, port: Number(port), allowHalfOpen: true, noDelay: true });
    const connection: Connection = { fromClient: [], fromServer: [], isOver: false, taken: 0 };
    connections.push(connection);
    const pass = (from: Socket, to: Socket, pieces: Piece[]): void => {
      sockets.add(from);
      from.on('data', (bytes: Buffer) => {
        turn += 1;
        pieces.push({ turn, bytes }); // record before the receiver can see the bytes
        if (!to.write(bytes)) from.pause();
      });
      to.on('drain', () => from.resume());
      from.on('end', () => to.end());
      from.on('error', () => {}); // handled by the 'close' event that follows
      from.on('close', (hadError) => {
        sockets.delete(from);
        connection.isOver = true;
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
          isOver: connection.isOver,
        });
        const fresh = all.slice(connection.taken);
        connection.taken = all.length;
        return fresh.map(({ exchange, offset }) => ({ exchange, turn: turnAt(connection.fromClient, offset) }));
      });
      connections = connections.filter(({ isOver }) => !isOver);
      return placed.toSorted((a, b) => a.turn - b.turn).map(({ exchange }) => exchange);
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

function turnAt(pieces: readonly Piece[], offset: number): number {
  let end = 0;
  for (const { turn, bytes } of pieces) {
    end += bytes.length;
    if (offset < end) return turn;
  }
  throw new Error(`byte ${offset} is beyond the data recorded for this connection`);
}
