import type { PeerId } from '@quarry/content';
import { memberKey, pieceScore } from './rendezvous.ts';
import type { PackState, SchedulerState } from './scheduler-state.ts';
import type { Crossing, WantedPack } from './wanted-pack.ts';

/** Interval of checks whose turn it is. Between them zones cost no CPU time. */
const REPLAN_MS = 100;
/** Requests to other zones get at least a quarter of the window, because their pieces take longer. */
const MAX_FAR_SHARES = 4;

/** The zone mates that want a pack, and which of them fetches each piece from another zone. */
export interface CrossingState {
  /** Members of this zone that want the pack, without this node, and their rendezvous keys. */
  readonly mates: Map<PeerId, number>;
  readonly ownKey: number;
  /** For each piece, the number of mates that rank before this node. */
  readonly ranks: Uint16Array;
  /** For each piece, when it was announced and not yet requested. Infinity if that is not the case. */
  readonly sinceMs: Float64Array;
  /** Time of the next check which pieces this node may fetch from another zone. */
  replanAtMs: number;
}

/**
 * Decides which node of a zone fetches a piece from another zone, so that it crosses the zone's link once. Rendezvous
 * hashing ranks the mates that want the pack. The first one fetches the piece, and the others wait until it announces
 * it. The node of rank r fetches it itself if no node before it has announced a new piece for r × rankMs, or after r ×
 * crossSkipMs in any case: the leader may not need the piece, or know no holder. Without a leader 3 to 5 copies came
 * into each rack (prototype).
 */
export function planCrossings(state: SchedulerState): void {
  for (const { wanted, crossing } of state.packs.values()) {
    if (!crossing || crossing.replanAtMs > state.nowMs) continue;
    crossing.replanAtMs = state.nowMs + REPLAN_MS;
    planPack(state, wanted, crossing);
  }
}

function planPack(state: SchedulerState, wanted: WantedPack, crossing: CrossingState): void {
  const { nowMs, zone, options } = state;
  const rankMs = crossRankMs(state);
  const roomForMs = nowMs - (zone.roomSinceMs ?? nowMs);
  for (let piece = 0; piece < wanted.need.length; piece += 1) {
    const rank = crossing.ranks[piece] ?? 0;
    let next: Crossing = rank === 0 ? 1 : 0;
    const near = wanted.open(piece) & (wanted.nearShown[piece] ?? 0);
    const far = wanted.farMask(piece);
    if ((near | far) === 0) crossing.sinceMs[piece] = Infinity;
    else {
      if (crossing.sinceMs[piece] === Infinity) crossing.sinceMs[piece] = nowMs;
      const sinceMs = crossing.sinceMs[piece] ?? nowMs;
      if (next === 0 && far !== 0 && isOurTurn(state, crossing, piece, sinceMs, rankMs)) next = 1;
      const isSlow = roomForMs >= options.slowMatesMs && nowMs >= sinceMs + options.slowMatesMs + rank * rankMs;
      if (near !== 0 && isSlow) next = 2;
    }
    if (next !== wanted.crossings[piece]) wanted.setCrossing(piece, next);
  }
}

function isOurTurn(
  state: SchedulerState,
  crossing: CrossingState,
  piece: number,
  sinceMs: number,
  rankMs: number,
): boolean {
  const own = pieceScore(crossing.ownKey, piece);
  let rank = 0;
  let lastSeenMs = sinceMs;
  for (const [id, key] of crossing.mates) {
    // Skips mates that stall, like those that have left.
    if (pieceScore(key, piece) <= own || state.peers.get(id)?.parkedUntilMs !== undefined) continue;
    rank += 1;
    lastSeenMs = Math.max(lastSeenMs, state.zone.aliveAtMs.get(id) ?? 0);
  }
  return state.nowMs >= Math.min(lastSeenMs + rank * rankMs, sinceMs + rank * state.options.crossSkipMs);
}

function crossRankMs(state: SchedulerState): number {
  return Math.max(state.options.crossRankMs, 4 * state.zone.pieceTimeMs.mean);
}

/** Sets the members of this zone that want the pack, without this node. */
export function setMates(state: SchedulerState, pack: PackState, near: readonly PeerId[]): void {
  if (near.length === 0 && !pack.crossing) return;
  const crossing = crossingOf(state, pack);
  const wanted = new Set(near);
  for (const id of crossing.mates.keys()) if (!wanted.has(id)) removeMate(crossing, id);
  for (const id of wanted) {
    if (crossing.mates.has(id)) continue;
    const key = memberKey(id, pack.wanted.descriptor.id);
    crossing.mates.set(id, key);
    rerank(crossing, key, 1);
  }
}

/** Removes a disconnected peer from the mates, because this node cannot know whether it still fetches. */
export function losePeerAsMate(state: SchedulerState, id: PeerId): void {
  state.zone.aliveAtMs.delete(id);
  for (const { crossing } of state.packs.values()) if (crossing) removeMate(crossing, id);
}

function removeMate(crossing: CrossingState, id: PeerId): void {
  const key = crossing.mates.get(id);
  if (key === undefined) return;
  crossing.mates.delete(id);
  rerank(crossing, key, -1);
}

function rerank(crossing: CrossingState, key: number, step: 1 | -1): void {
  const { ranks, ownKey } = crossing;
  for (let piece = 0; piece < ranks.length; piece += 1) {
    if (pieceScore(key, piece) > pieceScore(ownKey, piece)) ranks[piece] = (ranks[piece] ?? 0) + step;
  }
  crossing.replanAtMs = 0;
}

/** Records new pieces of peers in this zone. They show that the leaders of these pieces are alive. */
export function noteNear(state: SchedulerState, pack: PackState, peer: PeerId): void {
  const pieces = pack.wanted.takeNearFresh();
  if (pieces.length === 0) return;
  const crossing = crossingOf(state, pack);
  for (const piece of pieces) {
    const leader = leaderOf(crossing, piece);
    // A connected leader counts as alive only when it announces the piece itself. Another peer may have received it
    // elsewhere.
    if (leader === undefined || (leader !== peer && state.peers.has(leader))) continue;
    state.zone.aliveAtMs.set(leader, state.nowMs);
  }
}

function leaderOf(crossing: CrossingState, piece: number): PeerId | undefined {
  let leader: PeerId | undefined;
  let best = pieceScore(crossing.ownKey, piece);
  for (const [id, key] of crossing.mates) {
    const score = pieceScore(key, piece);
    if (score > best) [leader, best] = [id, score];
  }
  return leader;
}

function crossingOf(state: SchedulerState, pack: PackState): CrossingState {
  const { id, pieceCount } = pack.wanted.descriptor;
  pack.crossing ??= {
    mates: new Map(),
    ownKey: memberKey(state.self, id),
    ranks: new Uint16Array(pieceCount),
    sinceMs: new Float64Array(pieceCount).fill(Infinity),
    replanAtMs: 0,
  };
  return pack.crossing;
}

/** Number of requests that may be sent to other zones now. Infinity if no zone mate fetches the same packs. */
export function roomForFar(state: SchedulerState): number {
  let mates = 0;
  for (const { crossing } of state.packs.values()) if (crossing) mates = Math.max(mates, crossing.mates.size);
  if (mates === 0) return Infinity;
  let used = 0;
  for (const { peer, source, isHedge, isLanding } of state.flights.all.values()) {
    if (source === 'peer' && !isHedge && !isLanding && peer?.isNear === false) used += 1;
  }
  const { minFarWindow } = state.options;
  const { window } = state.pace.slots;
  return Math.max(minFarWindow, Math.ceil(window / Math.min(MAX_FAR_SHARES, mates + 1))) - used;
}

/** Records whether the window still has room after it was filled. */
export function noteRoom(state: SchedulerState, hasRoom: boolean): void {
  const { zone } = state;
  if (!hasRoom) zone.roomSinceMs = undefined;
  else zone.roomSinceMs ??= state.nowMs;
}
