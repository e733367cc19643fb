import { maskedBytes } from '@quarry/content';
import type { FetchAction, GivenPiece } from '@quarry/swarm/scheduler';
import { endpointOf } from './sim-node.ts';
import type { SimNode } from './sim-node.ts';
import { startOriginRead } from './sim-store.ts';
import type { Transfer } from './transfers.ts';
import { DEAD_NOTICE_MS } from './wire.ts';

/** One request between two nodes. */
export interface SimExchange {
  readonly receiver: SimNode;
  readonly pack: number;
  readonly piece: number;
  readonly mask: number;
  readonly bytes: number;
  /** The sender's number of the request. */
  id: number;
  readonly transfer: Transfer | undefined;
  refused(why: 'busy' | 'absent', queueLength?: number): void;
  flowing(transfer: Transfer): void;
  /** The connection broke before the answer was complete. */
  broken(): void;
  arrived(isGood: boolean): void;
}

type ReceiverAction = Extract<FetchAction, { readonly kind: 'request' | 'ask' | 'readLastResort' | 'cancel' }>;

/** Sends the requests of the scheduler, and reports their results to it. */
export interface Receiver {
  perform(action: ReceiverAction): void;
  /** Reports the progress of long requests to the scheduler. */
  sweep(): void;
  die(): void;
}

/** Progress of younger requests is not reported, because they cannot be late yet. */
const SWEEP_AGE_MS = 80;

interface Outgoing {
  transfer?: Transfer | undefined;
  seenBytes: number;
  readonly sinceMs: number;
  readonly passedBytes: () => number;
  /** Informs the other side that the request is cancelled. */
  readonly cancel: () => void;
  /** The other side notices that this node has died. */
  readonly missed: () => void;
  /** Reads from the store end with the process. */
  readonly isRead?: boolean;
}

/** The open requests of a node. */
interface Inbox {
  readonly node: SimNode;
  readonly outgoing: Map<number, Outgoing>;
  /** Verifies and stores a piece that has arrived, and `more` following ones. */
  readonly receive: (request: number, given: GivenPiece, isGood: boolean, isAsk: boolean, more?: number) => void;
  readonly isDead: () => boolean;
}

export function createReceiver(node: SimNode): Receiver {
  const { world } = node;
  const outgoing = new Map<number, Outgoing>();
  let isDead = false;

  const receive: Inbox['receive'] = (request, given, isGood, isAsk, more = 0) => {
    const verifyMs = (1 + more) * world.storm.control.verifyMs * world.wire.slowness(node.endpoint);
    world.queue.at(world.queue.nowMs + verifyMs, () => {
      if (isDead || !outgoing.delete(request)) return;
      if (!isGood && world.verifies) {
        node.handle({ kind: 'failed', request, reason: 'bad' });
        return;
      }
      const pack = world.packs.indexOf(given.pack);
      const { mask } = given;
      const descriptor = world.packs.at(pack);
      const pieces = Array.from({ length: 1 + more }, (_, i) => given.piece + i);
      let bytes = 0;
      for (const piece of pieces) {
        bytes += maskedBytes(descriptor, piece, mask);
        const known = (node.have.get(pack)?.[piece] ?? 0) & mask;
        if (known !== 0) world.counts.wastedBytes += maskedBytes(descriptor, piece, known);
      }
      node.handle({ kind: 'verified', request, given: isAsk ? given : undefined, more });
      node.write(bytes, () => {
        for (const piece of pieces) node.becomePresent(pack, piece, mask, isGood);
        node.handle({ kind: 'landed', request });
      });
    });
  };

  const inbox: Inbox = { node, outgoing, receive, isDead: () => isDead };
  return {
    perform(action) {
      if (action.kind === 'request') startRequest(inbox, action);
      else if (action.kind === 'ask') startAsk(inbox, action);
      else if (action.kind === 'readLastResort') startRead(inbox, action);
      else {
        const own = outgoing.get(action.request);
        outgoing.delete(action.request);
        own?.cancel();
      }
    },
    sweep() {
      for (const [request, own] of outgoing) {
        if (world.queue.nowMs - own.sinceMs < SWEEP_AGE_MS) continue;
        const passed = own.passedBytes();
        if (passed <= own.seenBytes) continue;
        own.seenBytes = passed;
        node.handle({ kind: 'progress', request });
      }
    },
    die() {
      isDead = true;
      const lost = [...outgoing.values()];
      outgoing.clear();
      for (const own of lost) own.transfer?.freeze();
      for (const own of lost) if (own.isRead === true) own.cancel();
      world.queue.at(world.queue.nowMs + DEAD_NOTICE_MS, () => {
        for (const own of lost) own.missed();
      });
    },
  };
}

/** Requests a piece from another node. */
function startRequest(inbox: Inbox, action: ReceiverAction & { kind: 'request' }): void {
  const { node, outgoing, receive } = inbox;
  const { world } = node;
  const { request, piece, mask } = action;
  const to = endpointOf(action.peer);
  const pack = world.packs.indexOf(action.pack);
  const descriptor = world.packs.at(pack);
  let isOver = false;
  const own: Outgoing = {
    seenBytes: 0,
    sinceMs: world.queue.nowMs,
    passedBytes: () => own.transfer?.passedBytes() ?? 0,
    cancel() {
      isOver = true;
      world.wire.send(node.endpoint, to, own.missed);
    },
    missed() {
      isOver = true;
      world.counts.wastedBytes += world.nodes[to]?.sender.drop(exchange) ?? 0;
    },
  };
  outgoing.set(request, own);
  const exchange: SimExchange = {
    receiver: node,
    pack,
    piece,
    mask,
    bytes: maskedBytes(descriptor, piece, mask),
    id: 0,
    get transfer() {
      return own.transfer;
    },
    refused(why, queueLength) {
      world.counts[why] += 1;
      world.wire.send(to, node.endpoint, () => {
        if (isOver || !outgoing.delete(request)) return;
        isOver = true;
        node.handle({ kind: 'failed', request, reason: why, queueLength });
      });
    },
    flowing(transfer) {
      own.transfer = transfer;
    },
    broken() {
      if (isOver || !outgoing.delete(request)) return;
      isOver = true;
      node.handle({ kind: 'failed', request, reason: 'error' });
    },
    arrived(isGood) {
      if (isOver) {
        world.counts.wastedBytes += exchange.bytes;
        return;
      }
      isOver = true;
      receive(request, { pack: action.pack, piece, mask }, isGood, false);
    },
  };
  world.wire.send(node.endpoint, to, () => {
    const other = world.nodes[to];
    if (isOver || !other?.isAlive) return;
    // The nodes are not connected any more.
    if (other.connections.has(node.endpoint)) other.sender.arrive(exchange);
    else world.wire.send(to, node.endpoint, () => exchange.broken());
  });
}

/** Sends an ask to a seeder. */
function startAsk(inbox: Inbox, action: ReceiverAction & { kind: 'ask' }): void {
  const { node, outgoing, receive } = inbox;
  const { world } = node;
  const { request } = action;
  const to = endpointOf(action.seeder);
  const seeder = world.seeders.find(({ endpoint }) => endpoint === to);
  if (!seeder) return;
  const ask = seeder.nextAsk();
  const own: Outgoing = {
    seenBytes: 0,
    sinceMs: world.queue.nowMs,
    passedBytes: () => own.transfer?.passedBytes() ?? 0,
    cancel() {
      world.wire.send(node.endpoint, to, () => seeder.withdraw(ask));
    },
    missed: () => seeder.withdraw(ask),
  };
  outgoing.set(request, own);
  world.wire.send(node.endpoint, to, () => {
    if (outgoing.get(request) !== own) return;
    seeder.ask(ask, node, action, {
      answered: (answer) => {
        world.wire.send(to, node.endpoint, () => {
          if (outgoing.delete(request)) node.handle({ ...answer, request });
        });
      },
      flowing: (transfer) => {
        own.transfer = transfer;
        world.wire.send(to, node.endpoint, () => {
          if (outgoing.get(request) === own) node.handle({ kind: 'progress', request });
        });
      },
      arrived: (given, more) => {
        if (outgoing.get(request) === own) receive(request, given, true, true, more);
      },
      broken: () => {
        if (outgoing.delete(request)) node.handle({ kind: 'failed', request, reason: 'error' });
      },
    });
  });
}

/** Reads a run of pieces from Glance. */
function startRead(inbox: Inbox, action: ReceiverAction & { kind: 'readLastResort' }): void {
  const { node, outgoing, receive } = inbox;
  const { world } = node;
  const { request } = action;
  const read = startOriginRead(node, action, {
    arrived: ({ request: number, piece, mask }) => {
      if (inbox.isDead()) return;
      outgoing.set(number, {
        seenBytes: 0,
        sinceMs: world.queue.nowMs,
        passedBytes: () => 0,
        cancel() {},
        missed() {},
      });
      receive(number, { pack: action.pack, piece, mask }, true, false);
    },
    failed: () => {
      if (outgoing.delete(request)) node.handle({ kind: 'failed', request, reason: 'error' });
    },
    waits: () => {
      if (!world.wire.isStalled(node.endpoint)) node.handle({ kind: 'progress', request, isWaiting: true });
    },
    over: () => void outgoing.delete(request),
  });
  const cancel = (): void => read.cancel();
  outgoing.set(request, {
    seenBytes: 0,
    sinceMs: world.queue.nowMs,
    passedBytes: read.passedBytes,
    cancel,
    missed: cancel,
    isRead: true,
  });
}
