import type { PackChange, PieceMasks } from '@quarry/swarm/scheduler';
import { peerOf } from './sim-node.ts';
import type { SimNode } from './sim-node.ts';

/** The changes of a pack, with its number in the storm. */
export interface SimPackChange extends PackChange {
  readonly index: number;
}

interface PackPiece {
  readonly pack: number;
  readonly piece: number;
}

/** The log is shortened when it has this length. */
const MAX_LENGTH = 4096;

/** The pieces that a node received, in order, and how far each listener knows them. */
export class ChangeLog {
  readonly #node: SimNode;
  readonly #reported: (pack: number) => PieceMasks;
  readonly #log: PackPiece[] = [];
  /** Number of changes that were removed, because all listeners have received them. */
  #forgotten = 0;
  readonly #positions = new Map<SimNode, number>();

  /** `reported`: the chunks of a pack that the node claims to have. */
  constructor(node: SimNode, reported: (pack: number) => PieceMasks) {
    this.#node = node;
    this.#reported = reported;
  }

  add(pack: number, piece: number): void {
    this.#log.push({ pack, piece });
  }

  /** The listener receives all later changes. */
  listen(listener: SimNode): void {
    if (!this.#positions.has(listener)) this.#positions.set(listener, this.#end);
  }

  has(listener: SimNode): boolean {
    return this.#positions.has(listener);
  }

  forget(listener: SimNode): void {
    this.#positions.delete(listener);
  }

  clear(): void {
    this.#positions.clear();
  }

  /**
   * Returns all changes that the listeners have not received yet. Listeners with the same position share the result.
   */
  take(listeners: readonly SimNode[]): Map<SimNode, SimPackChange[]> {
    const byPosition = new Map<number, SimPackChange[]>();
    const taken = new Map<SimNode, SimPackChange[]>();
    for (const listener of listeners) {
      const position = this.#positions.get(listener) ?? this.#end;
      const changes = byPosition.get(position) ?? this.#changesSince(position);
      byPosition.set(position, changes);
      this.#positions.set(listener, this.#end);
      taken.set(listener, changes);
    }
    return taken;
  }

  /** Removes changes that all listeners have received. */
  shorten(): void {
    if (this.#log.length < MAX_LENGTH) return;
    const least = Math.min(this.#end, ...this.#positions.values());
    this.#log.splice(0, least - this.#forgotten);
    this.#forgotten = least;
  }

  get #end(): number {
    return this.#forgotten + this.#log.length;
  }

  /** The changed pieces, each once, with their current chunks. */
  #changesSince(position: number): SimPackChange[] {
    const byPack = new Map<number, Set<number>>();
    for (let at = position - this.#forgotten; at < this.#log.length; at += 1) {
      const { pack, piece } = this.#log[at] as PackPiece;
      const pieces = byPack.get(pack);
      if (pieces) pieces.add(piece);
      else byPack.set(pack, new Set([piece]));
    }
    return Array.from(byPack, ([pack, pieces]) => {
      const masks = this.#reported(pack);
      return {
        index: pack,
        pack: this.#node.packId(pack),
        pieces: Array.from(pieces, (piece) => ({ piece, mask: masks[piece] ?? 0 })),
      };
    });
  }
}

/** The chunks that connected peers have, according to their reports. `sequence`: the number of the sender's report. */
export class HeardHaves {
  readonly #node: SimNode;
  readonly #known = new Map<number, Map<number, PieceMasks>>();
  /** If messages can overtake each other, only the latest report of each piece counts, as in the daemon. */
  readonly #canOvertake: boolean;
  /** By peer and pack. */
  readonly #latest = new Map<number, Map<number, LatestReport>>();

  constructor(node: SimNode) {
    this.#node = node;
    this.#canOvertake = node.world.storm.control.jitterMs > 0;
  }

  of(pack: number): ReadonlyMap<number, PieceMasks> {
    return this.#known.get(pack) ?? new Map();
  }

  /** Takes a complete report. */
  take(from: number, haves: ReadonlyMap<number, PieceMasks>, sequence: number): void {
    const node = this.#node;
    for (const [pack, reported] of haves) {
      const latest = this.#latestOf(from, pack);
      if (latest) for (const [piece, mask] of reported.entries()) takeIfNewer(latest, piece, mask, sequence);
      const masks = latest?.masks ?? reported;
      this.#known.set(pack, (this.#known.get(pack) ?? new Map()).set(from, masks));
      if (node.unshelver.isFetching(pack))
        node.handle({ kind: 'peerHas', peer: peerOf(from), pack: node.packId(pack), masks });
    }
  }

  /** Takes the changes since the last report of a peer. */
  takeChanges(from: number, changes: readonly SimPackChange[], sequence: number): void {
    const { unshelver } = this.#node;
    const packs = changes.map((change) => {
      const { index, pieces } = change;
      const latest = this.#latestOf(from, index);
      if (latest)
        return { ...change, pieces: pieces.filter(({ piece, mask }) => takeIfNewer(latest, piece, mask, sequence)) };
      // The next fetch uses this. Unwanted packs are requested when a fetch needs them.
      const masks = unshelver.wants(index) ? this.#known.get(index)?.get(from) : undefined;
      if (masks) for (const { piece, mask } of pieces) masks[piece] = mask;
      return change;
    });
    if (packs.some(({ index }) => unshelver.isFetching(index)))
      this.#node.handle({ kind: 'peerChanged', peer: peerOf(from), packs });
  }

  forget(peer: number): void {
    for (const byPeer of this.#known.values()) byPeer.delete(peer);
    this.#latest.delete(peer);
  }

  #latestOf(from: number, pack: number): LatestReport | undefined {
    if (!this.#canOvertake) return undefined;
    const { pieceCount } = this.#node.world.packs.at(pack);
    const byPack = this.#latest.get(from) ?? new Map<number, LatestReport>();
    const latest = byPack.get(pack) ?? { masks: new Uint16Array(pieceCount), sequences: new Uint32Array(pieceCount) };
    this.#latest.set(from, byPack.set(pack, latest));
    return latest;
  }
}

interface LatestReport {
  readonly masks: PieceMasks;
  readonly sequences: Uint32Array;
}

function takeIfNewer(latest: LatestReport, piece: number, mask: number, sequence: number): boolean {
  if (sequence < (latest.sequences[piece] ?? 0)) return false;
  latest.sequences[piece] = sequence;
  latest.masks[piece] = mask;
  return true;
}
