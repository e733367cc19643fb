import type { PeerId } from '@quarry/content';
import type { Role } from '../scheduler/fetch-events.ts';
import { pieceScore, textKey } from '../scheduler/rendezvous.ts';

export interface Neighbour {
  readonly peer: PeerId;
  readonly role: Role;
  /** Rack or availability zone. Empty or undefined: unknown, and the node counts as a zone of its own. */
  readonly zone?: string | undefined;
}

export interface NeighbourOptions {
  /** Number of neighbours of a node. Must be even. */
  readonly targetDegree: number;
  /**
   * A node connects to all nodes of its zone if there are no more than this. In larger zones it connects to some of
   * them.
   */
  readonly maxZoneMates?: number | undefined;
}

/**
 * Each neighbour costs a connection, and messages. In the simulator 12, 16 and 24 neighbours take the same time, except
 * when a quarter of 100 hosts die: then 16 take 1.10 times the bound, and 24 take 1.08. With 8 everything is slower
 * (prototype).
 */
export const neighbourDefaults: { readonly targetDegree: number; readonly maxZoneMates: number } = Object.freeze({
  targetDegree: 16,
  maxZoneMates: 48,
});

/**
 * Number of nodes along a ring among which a node looks for other zones. Limits the number of neighbours of a small
 * zone next to a large one.
 */
const RING_REACH = 3;
const NO_BOUND = Infinity;

/**
 * The nodes to which a node should be connected: all seeders, and its neighbours in a random graph that all nodes
 * compute in the same way. Each of targetDegree / 2 rings orders the nodes by another hash, and a node is connected to
 * both neighbours in each ring. Such graphs are expanders with high probability (Law and Siu, "Distributed construction
 * of random expander networks", 2003). All nodes have the same number of neighbours, and a node that joins or leaves
 * changes two links per ring. The star that results from bootstrap lists would lose a third of all gossip (see
 * PROTOCOL.md).
 *
 * With several zones, a node needs all nodes of its own zone, because a leader that it does not see would starve it. It
 * also needs as many neighbours in other zones as without zones. So in each ring it skips the nodes of its zone.
 */
export function neighboursOf(self: Neighbour, members: readonly Neighbour[], options: NeighbourOptions): PeerId[] {
  // All nodes dial the seeders.
  if (self.role === 'seeder') return [];
  const { targetDegree, maxZoneMates = NO_BOUND } = options;
  const seeders = members.filter((member) => member.role === 'seeder').map((member) => member.peer);
  const nodes = members.filter((member) => member.role === 'node');
  if (nodes.length <= targetDegree) return [...seeders, ...nodes.map(({ peer }) => peer)];
  const zoneOf = hasZones(self, nodes) ? nameZone : (node: Neighbour) => node.peer;
  const ownZone = zoneOf(self);
  const mates = nodes.filter((node) => zoneOf(node) === ownZone);
  const chosen = new Set<PeerId>();
  const rings = targetDegree / 2;
  if (mates.length <= maxZoneMates) for (const { peer } of mates) chosen.add(peer);
  else forEachSide(self, mates, rings, 1, ([next]) => next && chosen.add(next.peer));
  forEachSide(self, nodes, rings, RING_REACH, (side) => {
    for (const node of reached(side, ownZone, zoneOf)) chosen.add(node.peer);
  });
  return [...seeders, ...chosen];
}

/** Whether the nodes are in at least two zones. */
export function hasZones(self: Neighbour, members: Iterable<Neighbour>): boolean {
  const zone = self.role === 'node' ? nameZone(self) : undefined;
  for (const node of members) if (node.role === 'node' && nameZone(node) !== zone) return true;
  return false;
}

/** Whether both zones are known and the same. */
export function isSameZone(one: string | undefined, other: string | undefined): boolean {
  return one !== undefined && one !== '' && one === other;
}

/** Whether both zones are known and different. */
export function isOtherZone(one: string | undefined, other: string | undefined): boolean {
  return one !== undefined && one !== '' && other !== undefined && other !== '' && one !== other;
}

/** The space keeps a zone name from being equal to a peer id. */
function nameZone(node: Neighbour): string {
  return node.zone === undefined || node.zone === '' ? node.peer : ` ${node.zone}`;
}

/**
 * Selects neighbours in other zones from the next few nodes on one side of a ring. If the next node is in another zone:
 * all nodes up to the end of that zone. Otherwise: the first node of another zone. The two cases mirror each other, so
 * that either both nodes choose each other or neither does.
 */
function reached(side: readonly Neighbour[], ownZone: string, zoneOf: (node: Neighbour) => string): Neighbour[] {
  const [first] = side;
  if (!first) return [];
  const firstZone = zoneOf(first);
  if (firstZone === ownZone) {
    const outside = side.find((node) => zoneOf(node) !== ownZone);
    return outside ? [outside] : [];
  }
  const end = side.findIndex((node) => zoneOf(node) !== firstZone);
  return end === -1 ? [...side] : side.slice(0, end);
}

/**
 * Calls `use` for both sides of each ring, with the next `reach` nodes there, the nearest first. One loop over the
 * nodes per ring.
 */
function forEachSide(
  self: Neighbour,
  nodes: readonly Neighbour[],
  rings: number,
  reach: number,
  use: (side: readonly Neighbour[]) => void,
): void {
  const keys = nodes.map(({ peer }) => textKey(peer));
  const ownKey = textKey(self.peer);
  for (let ring = 0; ring < rings; ring += 1) {
    const own = pieceScore(ownKey, ring);
    const [forward, backward] = [createNearest(reach), createNearest(reach)];
    for (const [index, node] of nodes.entries()) {
      const distance = (pieceScore(keys[index] ?? 0, ring) - own) >>> 0;
      forward.offer(node, distance);
      backward.offer(node, -distance >>> 0);
    }
    use(forward.nodes);
    use(backward.nodes);
  }
}

function createNearest(count: number): { nodes: Neighbour[]; offer(node: Neighbour, distance: number): void } {
  const nodes: Neighbour[] = [];
  const distances: number[] = [];
  return {
    nodes,
    offer(node, distance) {
      if (nodes.length === count && distance >= (distances[count - 1] ?? Infinity)) return;
      let at = nodes.length;
      while (at > 0 && distance < (distances[at - 1] ?? 0)) at -= 1;
      nodes.splice(at, 0, node);
      distances.splice(at, 0, distance);
      nodes.length = Math.min(nodes.length, count);
      distances.length = nodes.length;
    },
  };
}

/**
 * Whether this node dials first. The other one waits a little, so that they do not dial each other at the same time.
 */
export function dialsFirst(self: Neighbour, other: Neighbour): boolean {
  return other.role === 'seeder' || isFirstOf(self.peer, other.peer);
}

/**
 * Decides which of two nodes acts first. Both compute the same result, and each node is first in about half of its
 * pairs.
 */
export function isFirstOf(self: string, other: string): boolean {
  const [low, high] = self < other ? [self, other] : [other, self];
  return (textKey(`${low} ${high}`) & 1) === 0 ? self === low : self === high;
}
