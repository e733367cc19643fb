import { createSenderSlots } from '@quarry/swarm/scheduler';
import type { SimNode } from './sim-node.ts';
import type { SimExchange } from './receiver.ts';

/** Serves pieces to other nodes, with the daemon's slots and the host's uplink. */
export interface Sender {
  /** A request has arrived. */
  arrive(exchange: SimExchange): void;
  /** The receiver has cancelled the request or died. Returns the number of bytes that were sent in vain. */
  drop(exchange: SimExchange): number;
  /** The connection to a receiver has ended. */
  peerGone(endpoint: number): void;
  lie: 'badChunks' | 'falseHaves' | 'silent' | undefined;
  /** Whether this host claims to have every chunk. */
  readonly showsEverything: boolean;
  die(): void;
}

export function createSender(node: SimNode): Sender {
  const { world } = node;
  const slots = createSenderSlots(() => node.pace.slots);
  const exchanges = new Map<number, SimExchange>();
  let lastId = 0;

  const leave = (id: number): void => {
    exchanges.delete(id);
    const next = slots.leave(id);
    const admitted = next === undefined ? undefined : exchanges.get(next);
    if (admitted && next !== undefined) serve(next, admitted);
  };
  const serve = (id: number, exchange: SimExchange): void => {
    const isHeld = node.holds(exchange.pack, exchange.piece, exchange.mask) && sender.lie !== 'falseHaves';
    if (!isHeld) {
      leave(id);
      exchange.refused('absent');
      return;
    }
    exchange.flowing(
      world.transfers.start(
        node.endpoint,
        exchange.receiver.endpoint,
        exchange.bytes,
        () => {
          node.pace.sent(exchange.bytes, world.queue.nowMs);
          exchange.arrived(sender.lie !== 'badChunks' && node.isGood(exchange.pack, exchange.piece, exchange.mask));
          leave(id);
        },
        {
          piece: exchange,
          broken: () => {
            leave(id);
            exchange.broken();
          },
        },
      ),
    );
  };
  const sender: Sender = {
    lie: undefined,
    get showsEverything() {
      return sender.lie === 'falseHaves' || sender.lie === 'silent';
    },
    arrive(exchange) {
      if (sender.lie === 'silent') return;
      lastId += 1;
      const id = lastId;
      const verdict = slots.arrive(id, exchange.receiver.peer);
      if (verdict.kind === 'busy') {
        exchange.refused('busy', verdict.queueLength);
        return;
      }
      exchange.id = id;
      exchanges.set(id, exchange);
      if (verdict.kind === 'serve') serve(id, exchange);
    },
    drop(exchange) {
      if (exchanges.get(exchange.id) !== exchange) return 0;
      const wasted = exchange.transfer?.cancel() ?? 0;
      leave(exchange.id);
      return wasted;
    },
    peerGone(endpoint) {
      for (const exchange of exchanges.values())
        if (exchange.receiver.endpoint === endpoint) world.counts.wastedBytes += sender.drop(exchange);
    },
    die() {
      for (const exchange of exchanges.values()) world.counts.wastedBytes += exchange.transfer?.cancel() ?? 0;
      exchanges.clear();
    },
  };
  return sender;
}
