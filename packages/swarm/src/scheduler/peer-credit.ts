import type { PackId, PeerId } from '@quarry/content';
import type { PieceMask, Role } from './fetch-events.ts';
import { emptyMasks } from './piece-masks.ts';
import { watchFrom } from './scheduler-state.ts';
import type { SchedulerState } from './scheduler-state.ts';
import { restartTurns } from './lease-turns.ts';
import { losePeerAsMate } from './plan-crossings.ts';
import { SchedulerPeer } from './scheduler-peer.ts';
import { asksOf, endAsk } from './standing-asks.ts';
import { breakOff } from './watch-flights.ts';
import { grainOf, sendRequest } from './fill-window.ts';
import type { PieceChoice } from './fill-window.ts';
import { partsOf } from './piece-grain.ts';

/** Number of delivered pieces that make up for having been parked once. */
const FORGIVING_PIECES = 16;
const MAX_PARK_MS = 300_000;

/**
 * A node does not ask a seeder or the origin for chunks that a peer has announced. So the announcements of a peer count
 * only while it delivers. A peer that fails to deliver is parked. It gets one request at a time. Its
 * announcements count again when it delivers a piece after `firstParkMs`. That time doubles each time the peer is
 * parked.
 */
export function park(state: SchedulerState, peer: SchedulerPeer): void {
  parkUntil(state, peer, state.nowMs + Math.min(MAX_PARK_MS, state.options.firstParkMs * 2 ** peer.parks));
  peer.parks += 1;
  peer.errors = 0;
  peer.busySinceMs = undefined;
  peer.busyAnswers = 0;
  for (const other of state.peers.values()) parkNew(state, other);
}

/**
 * While any peer is parked, new peers count only after their first delivery. So several liars cost no more time than
 * one.
 */
export function parkNew(state: SchedulerState, peer: SchedulerPeer): void {
  const isNew = peer.role === 'node' && !peer.hasDelivered && peer.parkedUntilMs === undefined;
  if (isNew && state.parked.size > 0) parkUntil(state, peer, state.nowMs);
}

function parkUntil(state: SchedulerState, peer: SchedulerPeer, untilMs: number): void {
  peer.parkedUntilMs = untilMs;
  state.parked.add(peer);
  putAside(peer);
}

function unpark(state: SchedulerState, peer: SchedulerPeer): void {
  peer.parkedUntilMs = undefined;
  state.parked.delete(peer);
  showAll(state, peer);
  watchFrom(state, state.nowMs); // Reads of chunks that this peer has may be unnecessary now.
}

/** Remembers the announcements of the peer, but does not count them any more. */
function putAside(peer: SchedulerPeer): void {
  for (const pack of peer.packs.keys()) {
    const masks = pack.removePeer(peer);
    if (masks) peer.parkedMasks.set(pack.descriptor.id, masks);
  }
}

function showAll(state: SchedulerState, peer: SchedulerPeer): void {
  for (const [id, masks] of peer.parkedMasks) state.packs.get(id)?.wanted.setPeerMasks(peer, masks);
  peer.parkedMasks.clear();
}

/** Updates whether the peer is in this node's zone. That can change while it is connected. */
export function setNear(state: SchedulerState, peer: SchedulerPeer, isNear: boolean): void {
  if (peer.isNear === isNear) return;
  putAside(peer);
  peer.isNear = isNear;
  if (peer.parkedUntilMs === undefined) showAll(state, peer);
}

/** The peer delivered a piece. */
export function countGiven(state: SchedulerState, peer: SchedulerPeer): void {
  peer.hasDelivered = true;
  peer.errors = 0;
  peer.busySinceMs = undefined;
  peer.busyAnswers = 0;
  peer.parks = Math.max(0, peer.parks - 1 / FORGIVING_PIECES);
  if (peer.parkedUntilMs !== undefined && peer.parkedUntilMs <= state.nowMs) unpark(state, peer);
}

/** The peer answered that it does not have chunks that it had announced. */
export function countAbsent(
  state: SchedulerState,
  peer: SchedulerPeer,
  { pack, piece, mask }: { readonly pack: PackId; readonly piece: number; readonly mask: number },
): void {
  const announced = peer.parkedMasks.get(pack);
  if (announced) announced[piece] = (announced[piece] ?? 0) & ~mask;
  state.packs.get(pack)?.wanted.clearPeerMask(peer, piece, mask);
}

/**
 * Replaces the chunks that a peer has announced of a pack. Returns the pieces that no connected peer had announced
 * before.
 */
export function replaceMasks(state: SchedulerState, peer: SchedulerPeer, pack: PackId, masks: Uint16Array): number[] {
  const wanted = state.packs.get(pack)?.wanted;
  if (!wanted || peer.role === 'seeder' || masks.length !== wanted.need.length) return [];
  if (peer.parkedUntilMs === undefined) return wanted.setPeerMasks(peer, masks);
  peer.parkedMasks.set(pack, masks.slice());
  return [];
}

/**
 * Replaces the chunks that a peer has announced of some pieces. Returns the pieces that no connected peer had announced
 * before.
 */
export function replacePieces(
  state: SchedulerState,
  peer: SchedulerPeer,
  pack: PackId,
  pieces: readonly PieceMask[],
): number[] {
  const wanted = state.packs.get(pack)?.wanted;
  if (!wanted || peer.role === 'seeder') return [];
  if (peer.parkedUntilMs === undefined) return wanted.setPeerPieces(peer, pieces);
  const announced = peer.parkedMasks.get(pack) ?? emptyMasks(wanted.need.length);
  peer.parkedMasks.set(pack, announced);
  for (const { piece, mask } of pieces) if (piece < announced.length) announced[piece] = mask;
  return [];
}

export function forgetPeer(state: SchedulerState, peer: SchedulerPeer): void {
  for (const pack of peer.packs.keys()) pack.removePeer(peer);
  peer.parkedMasks.clear();
  state.peers.delete(peer.id);
  state.seeders.delete(peer);
  state.parked.delete(peer);
}

/** Forgets a pack that no fetch wants any more. */
export function forgetPack(state: SchedulerState, pack: PackId): void {
  const wanted = state.packs.get(pack)?.wanted;
  for (const peer of state.peers.values()) {
    wanted?.removePeer(peer);
    peer.parkedMasks.delete(pack);
    peer.seeder.lacks.delete(pack);
  }
  state.packs.delete(pack);
}

const MAX_FORMER_PEERS = 1024;

export function joinPeer(state: SchedulerState, id: PeerId, role: Role, isNear: boolean): void {
  const known = state.peers.get(id);
  if (known?.role === role) return setNear(state, known, isNear);
  if (known) losePeer(state, id);
  const former = state.formerPeers.get(id);
  state.formerPeers.delete(id);
  const peer = former?.role === role ? former : new SchedulerPeer(id, role);
  peer.isNear = isNear;
  state.peers.set(id, peer);
  if (peer.parkedUntilMs !== undefined) state.parked.add(peer);
  parkNew(state, peer);
  if (role === 'seeder') state.seeders.add(peer);
}

/**
 * Ends all requests to a peer that disconnected. Chunks that only this peer had must be fetched elsewhere. Turns for
 * reading them from the origin start again, because otherwise all nodes would read them at once.
 */
export function losePeer(state: SchedulerState, id: PeerId): void {
  const peer = state.peers.get(id);
  if (!peer) return;
  for (const flight of state.flights.all.values()) {
    if (flight.peer === peer && !flight.isLanding) breakOff(state, flight);
  }
  for (const ask of asksOf(peer)) {
    state.actions.push({ kind: 'cancel', request: ask.request });
    endAsk(peer, ask);
  }
  peer.seeder.lacks.clear();
  peer.seeder.ahead = Infinity;
  const packs = [...peer.packs.keys()].map((wanted) => ({ wanted, unmet: wanted.unmet }));
  forgetPeer(state, peer);
  losePeerAsMate(state, id);
  for (const { wanted, unmet } of packs) {
    const lease = state.packs.get(wanted.descriptor.id)?.lease;
    if (lease && wanted.unmet > unmet) restartTurns(lease);
  }
  peer.seeder.notBeforeMs = 0;
  peer.seeder.fruitlessSinceMs = undefined;
  peer.busySinceMs = undefined;
  remember(state, peer);
}

/** Remembers the credit of a peer, so that reconnecting does not reset it. */
function remember(state: SchedulerState, peer: SchedulerPeer): void {
  if (peer.parkedUntilMs === undefined && peer.parks === 0 && peer.seeder.failures === 0) return;
  state.formerPeers.set(peer.id, peer);
  if (state.formerPeers.size <= MAX_FORMER_PEERS) return;
  for (const oldest of state.formerPeers.keys()) {
    state.formerPeers.delete(oldest);
    return;
  }
}

export function banPeer(state: SchedulerState, peer: SchedulerPeer, reason: string): void {
  losePeer(state, peer.id);
  state.actions.push({ kind: 'ban', peer: peer.id, reason });
}

/** Pause in milliseconds when the peer shows nothing that this node needs. */
const IDLE_PROBE_MS = 250;
/** Maximum number of probes at once, for an attacker with many identities. */
const MAX_PROBES = 64;

/**
 * Keeps one request with each parked peer, so that the peer can show that it delivers again. Other sources may be asked
 * for the same chunks meanwhile. So a peer that never answers delays nothing.
 */
export function probeParked(state: SchedulerState): void {
  let left = MAX_PROBES;
  for (const peer of state.parked) {
    if (left === 0) return;
    if (peer.outstanding === 0 && !probe(state, peer)) continue;
    left -= 1;
  }
}

function probe(state: SchedulerState, peer: SchedulerPeer): boolean {
  if (peer.notBeforeMs > state.nowMs) return false;
  const choice = choosePiece(state, peer);
  if (choice) sendRequest(state, peer, choice, { isProbe: true });
  else peer.notBeforeMs = state.nowMs + IDLE_PROBE_MS;
  return choice !== undefined;
}

/** Chooses the last open piece: other sources deliver it last. */
function choosePiece(state: SchedulerState, peer: SchedulerPeer): PieceChoice | undefined {
  for (const { wanted: pack } of state.packs.values()) {
    const announced = peer.parkedMasks.get(pack.descriptor.id);
    if (!announced) continue;
    for (let piece = announced.length - 1; piece >= 0; piece -= 1) {
      let mask = (announced[piece] ?? 0) & pack.openTo(peer, piece);
      if (mask === 0) continue;
      for (const other of state.flights.all.values())
        if (other.isProbe && other.pack === pack && other.piece === piece) mask &= ~other.mask;
      if (mask !== 0) return { pack, piece, mask: partsOf(mask, grainOf(state, pack)).at(-1) ?? mask };
    }
  }
  return undefined;
}
