import type { PackDescriptor, PackId, PeerId } from '@quarry/content';
import { shuffled } from '@quarry/runtime';
import { emptyMasks, fullMask } from '@quarry/swarm/scheduler';
import type { PieceMasks } from '@quarry/swarm/scheduler';
import { peerOf } from './sim-node.ts';
import type { SimNode } from './sim-node.ts';
import type { World } from './world.ts';

/**
 * Minimum delay of announcements: the first value, or the per-member value below if that is longer. The daemon waits 10
 * s, and longer during a fetch. That makes no difference in single storms, and a little more data leaves the store in a
 * morning of staggered unshelves. The delay is short here, so that few repeated reads are excused.
 */
const GOSSIP_MS = 2000;
const MIN_WANTS_MS = 100;
const MS_PER_MEMBER = 2;
/** Number of hops until all members have received a message. */
const GOSSIP_HOPS = 3;
/** Minimum interval between updates of a scheduler with gossip. */
const ROUND_MS = 100;
/** Number of messages for a connection and its handshakes. */
export const DIAL_HOPS = 6;

/** Delay of announcements about wanted packs, as in the daemon. */
export function wantsNewsMs(members: number): number {
  return Math.max(MIN_WANTS_MS, MS_PER_MEMBER * members);
}

/**
 * The reports of all members: complete pieces that they have, and packs that they want. One table for all, because a
 * node that misses a message receives the next one.
 */
export interface SimGossip {
  changed(node: SimNode, pack: number): void;
  wantsChanged(node: SimNode): void;
  /** Complete pieces of members to which the node is not connected. */
  elsewhere(node: SimNode, pack: number): PieceMasks;
  wanters(node: SimNode, pack: number): readonly PeerId[];
  /** Hosts in the same zone that fetch the pack, as known from gossip and direct requests. */
  nearWanters(node: SimNode, pack: number): readonly PeerId[];
  updateWanters(node: SimNode, pack: number): void;
  /** Connects to a member that has the piece. */
  seek(node: SimNode, pack: PackId, piece: number): void;
  /** Publishes at once what hosts have before the storm. */
  publishAll(): void;
  gone(node: SimNode): void;
}

export function createGossip(world: () => World): SimGossip {
  const complete = createCompletePieces((pack) => world().packs.at(pack));
  const { elsewhere, seek } = createHolderSearch(world, complete);
  const wanters = new Map<number, Set<number>>();
  const dirty = new Map<SimNode, Set<number>>();
  const newHaves = new Set<number>();
  const newWants = new Set<number>();
  const wantTimers = new Set<SimNode>();
  let hasRound = false;

  const spreadMs = (): number => GOSSIP_HOPS * world().storm.control.hopMs;
  const publish = (node: SimNode, packs: Iterable<number>): void => {
    if (!node.isAlive) return;
    for (const pack of packs) {
      complete.announce(node, pack);
      newHaves.add(pack);
    }
    roundSoon();
  };
  const roundSoon = (): void => {
    if (hasRound) return;
    hasRound = true;
    const { queue } = world();
    queue.at(queue.nowMs + ROUND_MS, round);
  };
  /** Informs nodes about news of the packs that they fetch. Lost messages are repeated in the next round. */
  const round = (): void => {
    hasRound = false;
    const { nodes, storm, random, wire } = world();
    const haves = [...newHaves];
    const wants = [...newWants];
    newHaves.clear();
    newWants.clear();
    for (const node of nodes) {
      if (!node.isAlive || wire.isStalled(node.endpoint)) continue;
      for (const pack of haves) {
        if (!node.unshelver.isFetching(pack)) continue;
        if (random.next() < storm.control.gossipLoss) {
          newHaves.add(pack);
          continue;
        }
        node.handle({ kind: 'elsewhere', pack: node.packId(pack), masks: elsewhere(node, pack) });
      }
      for (const pack of wants) {
        if (!node.unshelver.isFetching(pack)) continue;
        if (random.next() < storm.control.gossipLoss) newWants.add(pack);
        else updateWanters(node, pack);
      }
    }
    if (newHaves.size + newWants.size > 0) roundSoon();
  };
  const wantersOf = (node: SimNode, pack: number): readonly PeerId[] =>
    [...(wanters.get(pack) ?? [])].filter((other) => other !== node.endpoint).map(peerOf);
  const nearWanters = (node: SimNode, pack: number): readonly PeerId[] => {
    if (world().storm.zones.length < 2) return [];
    const listeners = [...node.board.listeners(pack)].map(({ endpoint }) => endpoint);
    return [...new Set([...(wanters.get(pack) ?? []), ...listeners])]
      .filter((other) => node.isNear(other) && node.connections.has(other))
      .map(peerOf);
  };
  const updateWanters = (node: SimNode, pack: number): void => {
    if (!node.unshelver.isFetching(pack)) return;
    const [members, near] = [wantersOf(node, pack), nearWanters(node, pack)];
    node.handle({ kind: 'wanters', pack: node.packId(pack), members, near });
  };

  return {
    nearWanters,
    updateWanters,
    changed(node, pack) {
      const known = dirty.get(node);
      if (known) {
        known.add(pack);
        return;
      }
      dirty.set(node, new Set([pack]));
      const { queue } = world();
      queue.at(queue.nowMs + Math.max(GOSSIP_MS, MS_PER_MEMBER * world().nodes.length) + spreadMs(), () => {
        const packs = dirty.get(node) ?? [];
        dirty.delete(node);
        publish(node, packs);
      });
    },
    wantsChanged(node) {
      if (wantTimers.has(node)) return;
      wantTimers.add(node);
      const { queue } = world();
      queue.at(queue.nowMs + wantsNewsMs(world().nodes.length) + spreadMs(), () => {
        wantTimers.delete(node);
        const wanted = new Set(node.isAlive ? node.unshelver.wantedPacks() : []);
        for (const [pack, nodes] of wanters) {
          if (!wanted.has(pack) && nodes.delete(node.endpoint)) newWants.add(pack);
        }
        for (const pack of wanted) {
          const nodes = wanters.get(pack) ?? new Set();
          wanters.set(pack, nodes);
          if (nodes.has(node.endpoint)) continue;
          nodes.add(node.endpoint);
          newWants.add(pack);
        }
        roundSoon();
      });
    },
    elsewhere,
    seek,
    wanters: wantersOf,
    publishAll() {
      for (const node of world().nodes) publish(node, node.have.keys());
    },
    gone(node) {
      complete.forget(node);
      for (const nodes of wanters.values()) nodes.delete(node.endpoint);
      for (const pack of complete.packs()) newHaves.add(pack);
      for (const pack of wanters.keys()) newWants.add(pack);
      roundSoon();
    },
  };
}

/** Finds members that have a piece, and connects to them. A member that cannot be reached is left out for a minute. */
function createHolderSearch(world: () => World, complete: CompletePieces): Pick<SimGossip, 'elsewhere' | 'seek'> {
  const unreachableUntil = new Map<SimNode, Map<number, number>>();
  const isReachable = (node: SimNode, other: number): boolean =>
    (unreachableUntil.get(node)?.get(other) ?? 0) <= node.nowMs;
  const elsewhere = (node: SimNode, pack: number): PieceMasks => {
    const unreachable = [...(unreachableUntil.get(node)?.keys() ?? [])].filter((other) => !isReachable(node, other));
    return complete.elsewhere(pack, new Set([node.endpoint, ...node.connections, ...node.banned, ...unreachable]));
  };
  return {
    elsewhere,
    seek(node, packId, piece) {
      const { packs, random, queue, nodes, wire, storm } = world();
      const pack = packs.indexOf(packId);
      const holders = complete
        .holders(pack, piece)
        .filter(
          (other) =>
            other !== node.endpoint &&
            !node.connections.has(other) &&
            !node.banned.has(other) &&
            isReachable(node, other),
        );
      const [other] = shuffled(holders, random);
      if (other === undefined) {
        queue.at(queue.nowMs, () => node.handle({ kind: 'elsewhere', pack: packId, masks: elsewhere(node, pack) }));
        return;
      }
      world().counts.seeks += 1;
      queue.at(queue.nowMs + DIAL_HOPS * storm.control.hopMs, () => {
        const holder = nodes[other];
        if (!node.isAlive) return;
        if (!holder?.isAlive || wire.isHeldUp(node.endpoint, other) || holder.banned.has(node.endpoint)) {
          const until = unreachableUntil.get(node) ?? new Map<number, number>();
          unreachableUntil.set(node, until.set(other, queue.nowMs + 60_000));
          node.handle({ kind: 'elsewhere', pack: packId, masks: elsewhere(node, pack) });
          return;
        }
        connect(node, holder);
      });
    },
  };
}

/** Connects two nodes. Each asks the other for the packs that it wants. */
export function connect(a: SimNode, b: SimNode): void {
  if (a.banned.has(b.endpoint) || b.banned.has(a.endpoint)) return;
  for (const [one, other] of [
    [a, b],
    [b, a],
  ] as const) {
    one.meet(other.endpoint, 'node');
    const wanted = [...one.unshelver.wantedPacks()];
    if (wanted.length > 0) one.board.lookAround(wanted, [other.endpoint], () => {});
  }
}

/** The complete pieces that each node has announced to all members. */
interface CompletePieces {
  /** The node announces its complete pieces of a pack. */
  announce(node: SimNode, pack: number): void;
  /** The pieces that any node has, except for the excluded ones. */
  elsewhere(pack: number, excluded: ReadonlySet<number>): PieceMasks;
  holders(pack: number, piece: number): number[];
  forget(node: SimNode): void;
  /** All packs that a node has announced. */
  packs(): Iterable<number>;
}

function createCompletePieces(descriptorOf: (pack: number) => PackDescriptor): CompletePieces {
  const announced = new Map<number, Map<number, PieceMasks>>();
  /**
   * For each piece of a pack, the number of nodes that have it. To exclude a few nodes, their pieces are subtracted.
   */
  const counts = new Map<number, Uint16Array>();
  const count = (pack: number, whole: PieceMasks | undefined, step: 1 | -1): void => {
    if (!whole) return;
    const pieces = counts.get(pack) ?? new Uint16Array(whole.length);
    counts.set(pack, pieces);
    for (let piece = 0; piece < whole.length; piece += 1) {
      if (whole[piece] !== 0) pieces[piece] = (pieces[piece] ?? 0) + step;
    }
  };
  return {
    announce(node, pack) {
      const descriptor = descriptorOf(pack);
      const isLiar = node.sender.showsEverything;
      const whole = node
        .masksOf(pack)
        .map((mask, piece) => (isLiar || mask === fullMask(descriptor, piece) ? fullMask(descriptor, piece) : 0));
      const byNode = announced.get(pack) ?? new Map<number, PieceMasks>();
      announced.set(pack, byNode);
      count(pack, byNode.get(node.endpoint), -1);
      count(pack, whole, 1);
      byNode.set(node.endpoint, whole);
    },
    elsewhere(pack, excluded) {
      const descriptor = descriptorOf(pack);
      const others = counts.get(pack)?.slice();
      const byNode = announced.get(pack);
      if (!others || !byNode) return emptyMasks(descriptor.pieceCount);
      for (const other of excluded) {
        const whole = byNode.get(other);
        if (!whole) continue;
        for (let piece = 0; piece < others.length; piece += 1) {
          if (whole[piece] !== 0) others[piece] = (others[piece] ?? 0) - 1;
        }
      }
      return others.map((nodes, piece) => (nodes > 0 ? fullMask(descriptor, piece) : 0));
    },
    holders: (pack, piece) =>
      [...(announced.get(pack) ?? [])].flatMap(([endpoint, whole]) => ((whole[piece] ?? 0) === 0 ? [] : [endpoint])),
    forget({ endpoint }) {
      for (const [pack, byNode] of announced) {
        count(pack, byNode.get(endpoint), -1);
        byNode.delete(endpoint);
      }
    },
    packs: () => announced.keys(),
  };
}
