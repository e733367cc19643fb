import { createReportTimes, fullMasks, isFirstOf } from '@quarry/swarm/scheduler';
import type { PieceMasks } from '@quarry/swarm/scheduler';
import { ChangeLog, HeardHaves } from './have-reports.ts';
import { peerOf } from './sim-node.ts';
import type { SimNode } from './sim-node.ts';

/** Time that a fetch waits for the answers of neighbours. */
const LOOK_AROUND_MS = 200;

/** Exchanges reports with neighbours about the chunks that each has. */
export interface HaveBoard {
  changed(pack: number, piece: number): void;
  /** Claims all chunks of the pack from now on. */
  boast(pack: number): void;
  /** Sends the asker all changes that it has not received yet. */
  answer(asker: SimNode): void;
  /**
   * Asks neighbours what they have of these packs, and for later changes. Calls `ready` when all have answered, or
   * after a timeout.
   */
  lookAround(packs: readonly number[], neighbours: Iterable<number>, ready: () => void): void;
  subscribe(listener: SimNode, packs: readonly number[]): ReadonlyMap<number, PieceMasks>;
  /** The nodes that receive changes of a pack, because they fetch it. */
  listeners(pack: number): Iterable<SimNode>;
  readonly heard: HeardHaves;
  /** Higher for each report. */
  readonly sequence: number;
  forget(peer: number): void;
  die(): void;
}

export function createHaveBoard(node: SimNode): HaveBoard {
  const { world } = node;
  const listeners = new Map<number, Set<SimNode>>();
  const heard = new HeardHaves(node);
  /** For each listener, whether this node reports first. Cached. */
  const firsts = new Map<SimNode, boolean>();
  const times = createReportTimes<SimNode>(world.random, (other) => {
    const isFirst = firsts.get(other) ?? isFirstOf(peerOf(node.endpoint), peerOf(other.endpoint));
    firsts.set(other, isFirst);
    return isFirst;
  });
  const reported = (pack: number): PieceMasks => {
    const descriptor = world.packs.at(pack);
    return node.sender.showsEverything ? fullMasks(descriptor) : node.masksOf(pack);
  };
  const log = new ChangeLog(node, reported);
  let sequence = 0;
  let timer: number | undefined;
  let timerAtMs = 0;

  const flush = (): void => {
    timer = undefined;
    const due = times.due(world.queue.nowMs);
    sequence += 1;
    const atSequence = sequence;
    const news = log.take(due);
    for (const listener of due) times.reported(listener);
    log.shorten();
    schedule();
    world.counts.tells += due.length;
    const endpoints = due.map(({ endpoint }) => endpoint);
    world.wire.sendAll(node.endpoint, endpoints, (to) => {
      const listener = world.nodes[to];
      const changes = listener && news.get(listener);
      if (!changes) return;
      for (const { index: pack } of changes) {
        // The listener answers that it does not need the pack any more.
        if (listener.unshelver.wants(pack) || !listeners.get(pack)?.delete(listener)) continue;
        world.gossip.updateWanters(node, pack);
      }
      if (!listener.connections.has(node.endpoint)) return;
      listener.board.heard.takeChanges(node.endpoint, changes, atSequence);
      listener.board.answer(node);
    });
  };
  const schedule = (): void => {
    const { nextMs } = times;
    if (nextMs === undefined || (timer !== undefined && timerAtMs <= nextMs)) return;
    world.queue.cancel(timer);
    timerAtMs = nextMs;
    timer = world.queue.at(Math.max(nextMs, world.queue.nowMs), flush);
  };

  return {
    changed(pack, piece) {
      world.gossip.changed(node, pack);
      const subscribers = listeners.get(pack);
      if (subscribers === undefined || subscribers.size === 0) return;
      log.add(pack, piece);
      const delay = node.pace.reportDelay(node.scheduler.holders(node.packId(pack), piece));
      times.changed(subscribers, world.queue.nowMs, delay);
      schedule();
    },
    answer(asker) {
      if (!log.has(asker)) return;
      const news = log.take([asker]).get(asker) ?? [];
      times.reported(asker);
      if (news.length === 0) return;
      sequence += 1;
      const atSequence = sequence;
      world.wire.send(node.endpoint, asker.endpoint, () => {
        if (asker.connections.has(node.endpoint)) asker.board.heard.takeChanges(node.endpoint, news, atSequence);
      });
    },
    boast(pack) {
      const descriptor = world.packs.at(pack);
      const haves = new Map([[pack, fullMasks(descriptor)]]);
      for (const listener of listeners.get(pack) ?? []) {
        const atSequence = sequence;
        world.wire.send(node.endpoint, listener.endpoint, () =>
          listener.board.heard.take(node.endpoint, haves, atSequence),
        );
      }
      world.gossip.changed(node, pack);
    },
    lookAround: (packs, neighbours, ready) => lookAround({ node, heard }, packs, neighbours, ready),
    subscribe(listener, packs) {
      const haves = new Map<number, PieceMasks>();
      for (const pack of packs) {
        const subscribers = listeners.get(pack) ?? new Set();
        haves.set(pack, reported(pack).slice());
        if (subscribers.has(listener)) continue;
        listeners.set(pack, subscribers.add(listener));
        log.listen(listener);
        world.gossip.updateWanters(node, pack);
      }
      return haves;
    },
    listeners: (pack) => listeners.get(pack) ?? [],
    heard,
    get sequence() {
      return sequence;
    },
    forget(peer) {
      heard.forget(peer);
      const other = world.nodes[peer];
      if (!other) return;
      for (const subscribers of listeners.values()) subscribers.delete(other);
      log.forget(other);
      times.reported(other);
    },
    die() {
      world.queue.cancel(timer);
      listeners.clear();
      log.clear();
    },
  };
}

function lookAround(
  { node, heard }: { readonly node: SimNode; readonly heard: HeardHaves },
  packs: readonly number[],
  neighbours: Iterable<number>,
  ready: () => void,
): void {
  const { world } = node;
  let isReady = false;
  let waiting = 0;
  const done = (): void => {
    if (isReady) return;
    isReady = true;
    ready();
  };
  for (const neighbour of neighbours) {
    const other = world.nodes[neighbour];
    if (!other?.isAlive) continue;
    waiting += 1;
    const askedAtMs = world.queue.nowMs;
    world.wire.send(node.endpoint, neighbour, () => {
      const haves = other.board.subscribe(node, packs);
      const atSequence = other.board.sequence;
      world.wire.send(neighbour, node.endpoint, () => {
        node.pace.roundTrip(world.queue.nowMs - askedAtMs, world.queue.nowMs);
        if (node.connections.has(neighbour)) heard.take(neighbour, haves, atSequence);
        waiting -= 1;
        if (waiting === 0) done();
      });
    });
  }
  if (waiting === 0) done();
  else world.queue.at(world.queue.nowMs + LOOK_AROUND_MS, done);
}
