import { packBytes } from '@quarry/content';
import type { PackDescriptor, PeerId } from '@quarry/content';
import { memberKey, pieceScore, commonOrder, textKey } from './rendezvous.ts';
import type { PackState, SchedulerState } from './scheduler-state.ts';
import type { FetchEvent } from './fetch-events.ts';

/** Maximum number of runs in a pack, because a pack has at most 256 pieces. */
const MAX_RUNS = 256;

/**
 * Whether this node may read the run now. The first in line may read at once, unless another node is already reading
 * the run. Any other node waits until no new piece of the run was announced for the time of its rank (see `turnMs`),
 * and the readers before it announced no new piece either: a member that still reads will come to this run, too. A
 * member that announced a later run in the common order has skipped this one, so its announcements are no reason to
 * wait.
 */
export function isOurTurn(state: SchedulerState, pack: PackState, run: number): boolean {
  const { lease } = pack;
  const { nowMs } = state;
  const page = lease.runs[run];
  if (!page || page.notBeforeMs > nowMs) return false;
  const rankMs = leaseRankMs(state);
  if (nowMs - page.shownAtMs < rankMs) return false;
  const { rank } = turnOf(pack, run);
  if (rank === 0) return true;
  if (nowMs < Math.max(dueAtMs(state, pack, run), page.shownAtMs) + turnMs(state, rank)) return false;
  const own = pieceScore(lease.ownKey, run);
  let [readers, quietSinceMs] = [0, -Infinity];
  for (const { id, key } of rivalsOf(pack)) {
    const reader = state.lease.readers.get(id);
    if (!reader || pieceScore(key, run) <= own) continue;
    readers += 1;
    const isPast = reader.position > positionOf(pack, run);
    // A member may read two runs at once, and their first pieces may arrive in either order. So it counts as late only
    // from now on.
    if (isPast) page.passedAtMs ??= nowMs;
    quietSinceMs = Math.max(quietSinceMs, isPast ? (page.passedAtMs ?? nowMs) : reader.shownAtMs);
  }
  return readers === 0 || nowMs >= quietSinceMs + turnMs(state, readers);
}

/**
 * How long a node waits for the members before it, in milliseconds. After the first ranks the time grows only with the
 * logarithm of the rank, because any number of members that do nothing may stand before the nodes that read.
 */
function turnMs(state: SchedulerState, rank: number): number {
  const [single, perDoubling] = state.lease.gapMs.isKnown ? [2, 0.5] : [1, 0.1];
  return leaseRankMs(state) * (rank <= single ? rank : single + Math.log2(rank / single) * perDoubling);
}

/**
 * Maximum time in milliseconds between two announcements of a reader. The time is long until the first piece has come
 * from the origin, here or on another node. If the origin is slow, more readers would make it slower.
 */
function leaseRankMs(state: SchedulerState): number {
  const { options, lease } = state;
  return Math.max(options.leaseRankMs, Math.min(options.maxLeaseRankMs, lease.gapMs.upper));
}

/**
 * Records pieces that no peer had announced before. They show that a node is reading the runs, so the first in line is
 * alive. That holds if it announced the pieces itself, or if it is not connected and was not late yet. Otherwise
 * another node may have read in its place.
 */
export function noteFreshPieces(
  state: SchedulerState,
  pack: PackState,
  shower: PeerId,
  fresh: readonly number[],
): void {
  const { lease, wanted } = pack;
  const { nowMs } = state;
  if (lease.sinceMs === undefined) return; // They come from a seeder.
  let noted = -1;
  for (const piece of fresh) {
    if ((wanted.have[piece] ?? 0) !== 0) continue; // The peer may have received it from this node.
    const run = Math.floor(piece / lease.runPieces);
    const page = lease.runs[run];
    if (!page || run === noted) continue;
    noted = run;
    const dueMs = dueAtMs(state, pack, run);
    if (page.shownAtMs > -Infinity) state.lease.gapMs.observe(nowMs - page.shownAtMs);
    else if (state.lease.lastShownMs === -Infinity) state.lease.gapMs.observe(nowMs - dueMs);
    page.shownAtMs = nowMs;
    state.lease.lastShownMs = nowMs;
    const { leader } = turnOf(pack, run);
    if (leader === undefined) continue;
    const reader = state.lease.readers.get(leader);
    const isLate = nowMs >= Math.max(dueMs, reader?.shownAtMs ?? 0) + leaseRankMs(state);
    if (leader !== shower && (state.peers.has(leader) || isLate)) continue;
    const position = Math.max(positionOf(pack, run), reader?.position ?? 0);
    state.lease.readers.set(leader, { shownAtMs: nowMs, position });
  }
}

/** Position in the common reading order: packs by their keys, then runs. */
function positionOf({ lease }: PackState, run: number): number {
  return lease.packKey * MAX_RUNS + (lease.positions[run] ?? 0);
}

/** Earliest time at which the first in line could have begun. */
function dueAtMs(state: SchedulerState, { lease }: PackState, run: number): number {
  const openMs = (lease.sinceMs ?? state.nowMs) + state.options.leaseGraceMs;
  return Math.max(openMs, lease.runs[run]?.dueAtMs ?? openMs);
}

/** Number of members that rank before this node for the run. */
export function rankOf(pack: PackState, run: number): number {
  return turnOf(pack, run).rank;
}

function rivalsOf({ lease, wanted }: PackState): NonNullable<LeaseState['rivals']> {
  lease.rivals ??= lease.wanters.map((id) => ({ id, key: memberKey(id, wanted.descriptor.id) }));
  return lease.rivals;
}

function turnOf(pack: PackState, run: number): RunTurn {
  const { lease } = pack;
  const page = lease.runs[run];
  if (page?.turn) return page.turn;
  const own = pieceScore(lease.ownKey, run);
  let [rank, best] = [0, own];
  let leader: PeerId | undefined;
  for (const { id, key } of rivalsOf(pack)) {
    const score = pieceScore(key, run);
    if (score <= own) continue;
    rank += 1;
    if (score > best) [leader, best] = [id, score];
  }
  const turn = { rank, leader };
  if (page) page.turn = turn;
  return turn;
}

/**
 * Whether this node ranks first for a run among all members, and so also among those that want the pack. Such a node
 * can read from the origin at once, before it knows which members want the pack. Without this rule, 100 nodes that knew
 * only the wishes of their neighbours in the first 300 ms read each byte 2.5 times (simulated).
 */
export function isFirstOfAll(state: SchedulerState, pack: PackState, run: number): boolean {
  const { lease } = pack;
  lease.firsts ??= firstsOf(state, pack);
  return lease.firsts[run] === 1;
}

function firstsOf(state: SchedulerState, { lease, wanted }: PackState): Uint8Array {
  const firsts = new Uint8Array(lease.runs.length);
  const { members } = state.lease;
  if (members.length === 0) return firsts;
  const keys = members.map((member) => memberKey(member, wanted.descriptor.id));
  for (let run = 0; run < firsts.length; run += 1) {
    const own = pieceScore(lease.ownKey, run);
    firsts[run] = keys.some((key) => pieceScore(key, run) > own) ? 0 : 1;
  }
  return firsts;
}

export function setMembers(state: SchedulerState, event: FetchEvent & { readonly kind: 'members' }): void {
  state.memberCount = event.members.length;
  state.lease.members = event.isSettled ? event.members : [];
  state.lease.newsMs = event.newsMs;
  for (const { lease } of state.packs.values()) lease.firsts = undefined;
}

/** Maximum number of pieces per run. Every decision about a run loops over its pieces. */
const MAX_RUN_PIECES = 64;

/**
 * Assigns the parts of one pack to the nodes that read them from the origin. Run r begins at piece r × runPieces. The
 * last run may be shorter.
 */
export interface LeaseState {
  /** The other members that want the pack. */
  wanters: readonly PeerId[];
  /** The wanters with their rendezvous keys. Computed when first needed. */
  rivals: readonly { readonly id: PeerId; readonly key: number }[] | undefined;
  readonly ownKey: number;
  readonly runPieces: number;
  readonly runs: readonly RunState[];
  /**
   * The order in which all nodes read the runs, and the position of each run in it. Packs are ordered by their keys.
   */
  readonly order: Uint16Array;
  readonly positions: Uint16Array;
  readonly packKey: number;
  /**
   * For each run, whether this node ranks first among all members. Computed when first needed, and reset when the
   * members change.
   */
  firsts: Uint8Array | undefined;
  /** Time since which no seeder can give the open chunks of the pack. Undefined while one can. */
  sinceMs: number | undefined;
}

export interface RunState {
  /** The members that rank before this node. Computed when first needed, and reset when the members change. */
  turn: RunTurn | undefined;
  /** Time from which the run may be read. The first in line cannot be late before. */
  dueAtMs: number | undefined;
  /** Time at which another node last announced a new piece of the run. */
  shownAtMs: number;
  /** Time at which a member that ranks before this node was first seen to be past this run. */
  passedAtMs: number | undefined;
  /** Earliest next try after a failed read. Other runs are tried first. */
  notBeforeMs: number;
}

export interface RunTurn {
  /** Number of members that rank before this node. 0: this node is first. */
  readonly rank: number;
  /** The first in line. Undefined if it is this node. */
  readonly leader: PeerId | undefined;
}

export function createLeaseState(descriptor: PackDescriptor, self: PeerId, runBytes: number): LeaseState {
  const { id, pieceCount } = descriptor;
  const runPieces = runPiecesOf(descriptor, runBytes);
  const runCount = Math.ceil(pieceCount / runPieces);
  const order = commonOrder(id, runCount);
  const positions = new Uint16Array(runCount);
  for (const [position, run] of order.entries()) positions[run] = position;
  return {
    wanters: [],
    rivals: undefined,
    ownKey: memberKey(self, id),
    runPieces,
    runs: Array.from({ length: runCount }, () => ({
      turn: undefined,
      dueAtMs: undefined,
      shownAtMs: -Infinity,
      passedAtMs: undefined,
      notBeforeMs: 0,
    })),
    order,
    positions,
    packKey: textKey(id),
    firsts: undefined,
    sinceMs: undefined,
  };
}

/**
 * As many pieces of average size as fit into `runBytes`. Computed from the descriptor only, so that all nodes divide a
 * pack in the same way.
 */
function runPiecesOf(descriptor: PackDescriptor, runBytes: number): number {
  const { pieceCount } = descriptor;
  const fitting = Math.floor((runBytes * pieceCount) / packBytes(descriptor));
  return Math.max(1, Math.min(MAX_RUN_PIECES, pieceCount, fitting));
}

/**
 * Restarts the turns after a holder has left. Otherwise all ranks would consider the ones before them late, and read at
 * once.
 */
export function restartTurns(lease: LeaseState): void {
  for (const run of lease.runs) run.dueAtMs = undefined;
}

/** Sets the other members that want the pack. */
export function setRivals(lease: LeaseState, members: readonly PeerId[]): void {
  lease.wanters = members;
  lease.rivals = undefined;
  for (const run of lease.runs) run.turn = undefined;
}
