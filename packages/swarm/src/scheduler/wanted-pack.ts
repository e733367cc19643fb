import type { PackDescriptor, PeerId } from '@quarry/content';
import type { PieceMask } from './fetch-events.ts';
import { emptyMasks } from './piece-masks.ts';
import type { PieceMasks } from './piece-masks.ts';

/** The chunks of one wanted pack that a peer has. `available`: number of pieces that it can be asked for now. */
export interface PeerPack {
  readonly masks: PieceMasks;
  available: number;
}

/** The sums of `unmet` and `distant` over all packs. Most decisions only need these. */
export interface PackTotals {
  unmet: number;
  distant: number;
  /** Changes when a peer has something to request of a pack of which it had nothing before. */
  gains: number;
  /** Seeders and the origin are also asked for chunks that peers have (compare-sources.ts). */
  ignoresPeers: boolean;
}

/** What may be requested from other zones: nothing (0), what no peer in this zone has (1), or all open chunks (2). */
export type Crossing = 0 | 1 | 2;

/**
 * The part of a peer that a pack uses. `available` is the sum over all packs, so that useless peers can be skipped
 * quickly.
 */
export interface PackPeer {
  readonly id: PeerId;
  available: number;
  /** The peer is in this node's zone. */
  readonly isNear: boolean;
  readonly packs: Map<WantedPack, PeerPack>;
}

/**
 * A pack that some fetch of this node wants: the needed chunks, their holders, and those in flight. Every change
 * updates the counts, in one loop over the peers that have the pack. So no decision needs a loop over pieces × peers.
 */
export class WantedPack {
  readonly #totals: PackTotals;
  /** Number of peers that have something to request. */
  #showers = 0;
  #nearFresh: number[] = [];
  readonly descriptor: PackDescriptor;
  /** Needed and not present here. */
  readonly need: PieceMasks;
  /** Present here. */
  readonly have: PieceMasks;
  /** Requested, or arrived and being written. */
  readonly flying: PieceMasks;
  /** Chunks that connected peers have announced, combined. */
  readonly shown: PieceMasks;
  /** The same for peers in this zone. */
  readonly nearShown: PieceMasks;
  /** A Crossing for each piece. 1 at first, which has no effect without peers in this zone. */
  readonly crossings: Uint8Array;
  /** Pieces that unconnected members have. All chunks of a piece or none. */
  readonly elsewhere: PieceMasks;
  /** For each piece, the number of connected peers that have some of it. */
  readonly holders: Uint16Array;
  /** Chunks that the origin has. Undefined if there is no origin. */
  cover: PieceMasks | undefined;
  /** Whether the source has compressed pieces, which cannot be divided. Undefined: unknown. */
  hasFrames: boolean | undefined;
  readonly peers: Map<PackPeer, PeerPack> = new Map();
  /** Number of pieces with open chunks that no member has. */
  unmet = 0;
  /** Number of pieces with open chunks that only unconnected members have. */
  distant = 0;
  /** Number of pieces with open chunks that only other zones have, and that may not be requested there now. */
  waiting = 0;

  constructor(descriptor: PackDescriptor, totals: PackTotals) {
    this.descriptor = descriptor;
    this.#totals = totals;
    const { pieceCount } = descriptor;
    this.need = emptyMasks(pieceCount);
    this.have = emptyMasks(pieceCount);
    this.flying = emptyMasks(pieceCount);
    this.shown = emptyMasks(pieceCount);
    this.nearShown = emptyMasks(pieceCount);
    this.crossings = new Uint8Array(pieceCount).fill(1);
    this.elsewhere = emptyMasks(pieceCount);
    this.holders = new Uint16Array(pieceCount);
  }

  /** Needed, and not in flight. */
  open(piece: number): number {
    return (this.need[piece] ?? 0) & ~(this.flying[piece] ?? 0);
  }

  /** Open, and may be requested from another zone. */
  openFar(piece: number): number {
    const crossing = this.crossings[piece];
    if (crossing === 0) return 0;
    return crossing === 1 ? this.open(piece) & ~(this.nearShown[piece] ?? 0) : this.open(piece);
  }

  openTo(peer: PackPeer, piece: number): number {
    return peer.isNear ? this.open(piece) : this.openFar(piece);
  }

  /** Open, and only other zones have it. */
  farMask(piece: number): number {
    return this.open(piece) & ((this.shown[piece] ?? 0) | (this.elsewhere[piece] ?? 0)) & ~(this.nearShown[piece] ?? 0);
  }

  /** Open, and only a seeder or the origin can deliver it. */
  unmetMask(piece: number): number {
    return this.unshown(piece, this.open(piece));
  }

  /** The chunks of `mask` that no member has. All of them while peers are ignored. */
  unshown(piece: number, mask: number): number {
    if (this.#totals.ignoresPeers) return mask;
    return mask & ~(this.shown[piece] ?? 0) & ~(this.elsewhere[piece] ?? 0);
  }

  /** Adds all pieces to the counts, or removes them. Needed when `ignoresPeers` changes. */
  countAll(step: 1 | -1): void {
    for (let piece = 0; piece < this.need.length; piece += 1) {
      const open = this.open(piece);
      if (open !== 0) this.#step(piece, open, step);
    }
  }

  setNeed(piece: number, mask: number): void {
    const [open, far] = this.#uncount(piece);
    this.need[piece] = mask;
    this.#count(piece, open, far);
  }

  setFlying(piece: number, mask: number): void {
    const [open, far] = this.#uncount(piece);
    this.flying[piece] = mask;
    this.#count(piece, open, far);
  }

  setElsewhere(piece: number, mask: number): void {
    const [open, far] = this.#uncount(piece);
    this.elsewhere[piece] = mask;
    this.#count(piece, open, far);
  }

  setCrossing(piece: number, crossing: Crossing): void {
    const [open, far] = this.#uncount(piece);
    this.crossings[piece] = crossing;
    this.#count(piece, open, far);
  }

  /** Replaces the chunks that a peer has. Returns the pieces with chunks that no connected peer had before. */
  setPeerMasks(peer: PackPeer, masks: PieceMasks): number[] {
    const entry = this.#entryOf(peer);
    const fresh: number[] = [];
    for (let piece = 0; piece < this.need.length; piece += 1) {
      const before = entry.masks[piece] ?? 0;
      const after = masks[piece] ?? 0;
      if (before === after) continue;
      if ((after & ~(this.shown[piece] ?? 0)) !== 0) fresh.push(piece);
      this.#setPeerMask(peer, entry, piece, before, after);
    }
    return fresh;
  }

  /** The same for some pieces only. */
  setPeerPieces(peer: PackPeer, pieces: readonly PieceMask[]): number[] {
    const entry = this.#entryOf(peer);
    const fresh: number[] = [];
    for (const { piece, mask } of pieces) {
      const before = entry.masks[piece];
      if (before === undefined || before === mask) continue;
      if ((mask & ~(this.shown[piece] ?? 0)) !== 0) fresh.push(piece);
      this.#setPeerMask(peer, entry, piece, before, mask);
    }
    return fresh;
  }

  /** Pieces of which peers in this zone have announced new chunks since the last call. */
  takeNearFresh(): number[] {
    const fresh = this.#nearFresh;
    if (fresh.length > 0) this.#nearFresh = [];
    return fresh;
  }

  /** Removes chunks that a peer announced, but does not have. */
  clearPeerMask(peer: PackPeer, piece: number, mask: number): void {
    const entry = this.peers.get(peer);
    const before = entry?.masks[piece] ?? 0;
    if (entry && (before & mask) !== 0) this.#setPeerMask(peer, entry, piece, before, before & ~mask);
  }

  /** Number of connected peers that have some of these chunks. */
  holdersOf(piece: number, mask: number): number {
    let count = 0;
    for (const { masks } of this.peers.values()) if (((masks[piece] ?? 0) & mask) !== 0) count += 1;
    return count;
  }

  isShownHere(): boolean {
    return this.shown.some((mask) => mask !== 0);
  }

  /** The only peer with anything to request of this pack. Undefined if there are several or none. */
  soleShower(): { readonly peer: PackPeer; readonly available: number } | undefined {
    if (this.#showers !== 1) return undefined;
    for (const [peer, { available }] of this.peers) if (available > 0) return { peer, available };
    return undefined;
  }

  /** Returns the chunks that the peer had. */
  removePeer(peer: PackPeer): PieceMasks | undefined {
    const showed = this.peers.get(peer)?.masks.slice();
    if (!showed) return undefined;
    this.setPeerMasks(peer, emptyMasks(this.need.length));
    this.peers.delete(peer);
    peer.packs.delete(this);
    return showed;
  }

  #entryOf(peer: PackPeer): PeerPack {
    let entry = this.peers.get(peer);
    if (!entry) {
      entry = { masks: emptyMasks(this.need.length), available: 0 };
      this.peers.set(peer, entry);
      peer.packs.set(this, entry);
    }
    return entry;
  }

  #setPeerMask(peer: PackPeer, entry: PeerPack, piece: number, before: number, after: number): void {
    if (this.open(piece) === 0) {
      // Most announcements are of pieces that this node has or has requested. They do not change the counts.
      entry.masks[piece] = after;
      this.#noteShown(peer, piece, before, after);
      return;
    }
    const [open, far] = this.#uncount(piece);
    entry.masks[piece] = after;
    const askable = peer.isNear ? open : far;
    this.#adjust(peer, entry, (askable & before) !== 0, (askable & after) !== 0);
    this.#noteShown(peer, piece, before, after);
    this.#count(piece, open, far);
  }

  #noteShown(peer: PackPeer, piece: number, before: number, after: number): void {
    this.holders[piece] = (this.holders[piece] ?? 0) + (after === 0 ? 0 : 1) - (before === 0 ? 0 : 1);
    let shown = after | (this.shown[piece] ?? 0);
    let near = (peer.isNear ? after : 0) | (this.nearShown[piece] ?? 0);
    if ((before & ~after) !== 0) {
      shown = 0;
      near = 0;
      for (const [other, { masks }] of this.peers) {
        shown |= masks[piece] ?? 0;
        if (other.isNear) near |= masks[piece] ?? 0;
      }
    }
    this.shown[piece] = shown;
    if (peer.isNear && (near & ~(this.nearShown[piece] ?? 0)) !== 0) this.#nearFresh.push(piece);
    this.nearShown[piece] = near;
  }

  /** Call it before a change, and pass the result to `#count` after it. */
  #uncount(piece: number): readonly [open: number, far: number] {
    const open = this.open(piece);
    if (open === 0) return [0, 0];
    this.#step(piece, open, -1);
    return [open, this.openFar(piece)];
  }

  /** Counts the piece again, and updates `available` of the peers. */
  #count(piece: number, openBefore: number, farBefore: number): void {
    const open = this.open(piece);
    if (open !== 0) this.#step(piece, open, 1);
    const far = this.openFar(piece);
    if (open === openBefore && far === farBefore) return;
    for (const [peer, entry] of this.peers) {
      const mask = entry.masks[piece] ?? 0;
      if (peer.isNear) this.#adjust(peer, entry, (mask & openBefore) !== 0, (mask & open) !== 0);
      else this.#adjust(peer, entry, (mask & farBefore) !== 0, (mask & far) !== 0);
    }
  }

  #step(piece: number, open: number, step: 1 | -1): void {
    if (this.unmetMask(piece) !== 0) this.#addUnmet(step);
    else if ((open & ~(this.shown[piece] ?? 0)) !== 0) this.#addDistant(step);
    if (this.crossings[piece] === 0 && this.farMask(piece) !== 0) this.waiting += step;
  }

  #addUnmet(step: 1 | -1): void {
    this.unmet += step;
    this.#totals.unmet += step;
  }

  #addDistant(step: 1 | -1): void {
    this.distant += step;
    this.#totals.distant += step;
  }

  #adjust(peer: PackPeer, entry: PeerPack, was: boolean, is: boolean): void {
    if (was === is) return;
    const step = is ? 1 : -1;
    entry.available += step;
    if (is && entry.available === 1) {
      this.#totals.gains += 1;
      this.#showers += 1;
    } else if (!is && entry.available === 0) this.#showers -= 1;
    peer.available += step;
  }
}
