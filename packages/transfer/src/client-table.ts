import type { PeerId } from '@quarry/content';
import { createRequestLimit } from '@quarry/network/messages';
import type { Clock } from '@quarry/runtime';
import { addWithin } from './connection-table.ts';
import type { Incoming } from './connection-table.ts';
import type { ConnectionEvent } from './thread-protocol.ts';
import type { TransferThread } from './transfer-thread.ts';
import type { TransferThreads } from './transfer-threads.ts';

/** The authenticated connections that other hosts have opened, on all threads. It applies their limits. */
export interface ClientTable {
  handle(thread: TransferThread, event: ConnectionEvent): void;
  handleThreadExit(thread: TransferThread): void;
  /** Returns undefined if the connection has closed, or is about to. */
  get(connection: number): Client | undefined;
  /**
   * Call it when a request has arrived. Closes the connection if another thread should answer, and returns whether it
   * did. TLS cannot move, but a client repeats a request on a new connection if a reused one closes without an answer.
   */
  move(client: Client): boolean;
  /** Number of connections that were closed because of a limit. */
  refused(): number;
}

export interface Client extends Incoming {
  readonly owner: PeerId;
  readonly thread: TransferThread;
  readonly isLibp2p: boolean;
  isBusy: boolean;
  /** Whether the connection has carried an answer. */
  isReused: boolean;
}

/**
 * TCP shares a link between connections, so a peer gets only as many as a tracker can assign to it: four streams, and
 * eight urgent ones. Each connection uses one buffer while it sends.
 */
const CLIENTS = { maxPerOwner: 12, maxTotal: 2048 };
/** Moves of one peer's connections. They use at most half of the handshakes that `HandshakeQueue` does not limit. */
const MOVES = { burst: 12, perSecond: 2 };

export function createClientTable(threads: Pick<TransferThreads, 'shouldLeave'>, clock: Clock): ClientTable {
  const clients = new Map<number, Client>();
  const open = new Set<Client>();
  const admitsMove = createRequestLimit(clock, MOVES);
  let refused = 0;

  const remove = (connection: number): void => {
    const client = clients.get(connection);
    if (!client) return;
    clients.delete(connection);
    open.delete(client);
    client.thread.connections -= 1;
  };

  return {
    handle(thread, event) {
      const { connection } = event;
      if (event.kind === 'closed') return remove(connection);
      const close = (): void => {
        remove(connection);
        thread.send({ kind: 'close', connection });
      };
      const client = { owner: event.peer, thread, isLibp2p: event.isLibp2p, isBusy: false, isReused: false, close };
      clients.set(connection, client);
      thread.connections += 1;
      refused += addWithin(open, client, CLIENTS);
    },
    handleThreadExit(thread) {
      for (const [connection, client] of clients) if (client.thread === thread) remove(connection);
    },
    get: (connection) => clients.get(connection),
    move(client) {
      const moves =
        client.isReused && !client.isLibp2p && threads.shouldLeave(client.thread) && admitsMove(client.owner);
      if (moves) client.close();
      return moves;
    },
    refused: () => refused,
  };
}
