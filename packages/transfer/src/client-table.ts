import type { PeerId } from '@quarry/content';
import { createRequestLimit } from '@quarry/network/messages';
import type { Clock } from '@quarry/runtime';
import { addWithin } from './connection-table.ts';
import type { Incoming } from './connection-table.ts';
import type { ConnectionEvent } from './thread-protocol.ts';
import type { TransferThread } from './transfer-thread.ts';
import type { TransferThreads } from './transfer-threads.ts';

/** Tracks authenticated inbound connections across all threads, and enforces the connection limits. */
export interface ClientTable {
  handle(thread: TransferThread, event: ConnectionEvent): void;
  handleThreadExit(thread: TransferThread): void;
  /** Returns undefined if the connection is closed or closing. */
  get(connection: number): Client | undefined;
  /**
   * Call this when a request arrives. Closes the connection if another thread should serve the client, and returns
   * whether it did. A TLS session cannot move between threads, so this relies on the client retrying on a new
   * connection when a reused one closes without a response.
   */
  move(client: Client): boolean;
  /** The number of connections closed for exceeding a limit. */
  refused(): number;
}

export interface Client extends Incoming {
  readonly owner: PeerId;
  readonly thread: TransferThread;
  readonly isLibp2p: boolean;
  isBusy: boolean;
  /** Whether the connection has already carried a response. */
  isReused: boolean;
}

/**
 * TCP shares bandwidth per connection, so each peer gets only as many connections as a tracker can assign streams to
 * it: four regular and eight urgent. The total is limited because each connection holds one buffer while sending.
 */
const CLIENTS = { maxPerOwner: 12, maxTotal: 2048 };
/**
 * Per-peer rate limit for moving connections between threads. Each move costs a handshake, so this stays within half of
 * the per-peer allowance in `HandshakeQueue`.
 */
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
