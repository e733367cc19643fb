import type { PeerId } from '@quarry/content';
import { pieceScore, textKey } from '../scheduler/rendezvous.ts';

/** Decides which grantor a node asks for leases. */
export interface GrantorChoice {
  /** The peers that may grant leases, best first. `areTrusted`: the operator's configuration names them. */
  setRanked(ranked: readonly PeerId[], areTrusted: boolean): void;
  readonly areTrusted: boolean;
  /** The grantor to ask now. This node itself if it can reach no better one. */
  best(nowMs: number): PeerId;
  /** The grantor did not answer, so the next one is asked until this one answers again. */
  leave(grantor: PeerId): void;
  answered(grantor: PeerId): void;
  /** The best grantor that did not answer, and may do so again. */
  toProbe(nowMs: number): PeerId | undefined;
  readonly hasLeft: boolean;
  /**
   * Avoids a grantor that grants almost nothing for a long time. An untrusted member could do that forever. `ms`: time
   * since the last call.
   */
  judge(
    grantor: PeerId,
    lease: { readonly isUseful: boolean; readonly ms: number; readonly membersPerRead: number },
    nowMs: number,
  ): void;
}

/** Grantors that are tried before this node asks itself. */
const MAX_GRANTORS = 2;
/**
 * Maximum time in milliseconds for which a grantor may give this node less than half of its own share. Longer if there
 * are fewer reads.
 */
const maxEmptyMs = (membersPerRead: number): number => Math.min(300_000, 20_000 + 10_000 * membersPerRead);
/** One useful millisecond makes up for this many useless ones, because the members take turns. */
const usefulWeight = (membersPerRead: number): number => 4 * membersPerRead;
/** Time in milliseconds for which such a grantor is not asked again. It doubles each time. */
const FIRST_AVOID_MS = 60_000;
const MAX_AVOID_MS = 600_000;

export function createGrantorChoice(self: PeerId): GrantorChoice {
  /** Grantors that did not answer. */
  const left = new Set<PeerId>();
  /** Grantors that gave almost nothing: how often, and until when they are not asked. */
  const avoided = new Map<PeerId, { readonly times: number; readonly untilMs: number }>();
  let ranked: readonly PeerId[] = [self];
  let areTrusted = true;
  let emptyMs = 0;

  const candidatesAt = (nowMs: number): PeerId[] =>
    ranked.filter((peer) => (avoided.get(peer)?.untilMs ?? -Infinity) <= nowMs).slice(0, MAX_GRANTORS);
  return {
    setRanked(peers, trusted) {
      ranked = peers;
      areTrusted = trusted;
    },
    get areTrusted() {
      return areTrusted;
    },
    best(nowMs) {
      const candidates = candidatesAt(nowMs);
      for (const peer of left) if (!candidates.includes(peer)) left.delete(peer);
      return candidates.find((peer) => !left.has(peer)) ?? self;
    },
    leave: (grantor) => void left.add(grantor),
    answered: (grantor) => void left.delete(grantor),
    toProbe: (nowMs) => candidatesAt(nowMs).find((peer) => left.has(peer)),
    get hasLeft() {
      return left.size > 0;
    },
    judge(grantor, { isUseful, ms, membersPerRead }, nowMs) {
      emptyMs = Math.max(0, emptyMs + (isUseful ? -usefulWeight(membersPerRead) * ms : ms));
      if (emptyMs < maxEmptyMs(membersPerRead)) return;
      emptyMs = 0;
      const times = (avoided.get(grantor)?.times ?? 0) + 1;
      avoided.set(grantor, { times, untilMs: nowMs + Math.min(MAX_AVOID_MS, FIRST_AVOID_MS * 2 ** (times - 1)) });
    },
  };
}

/**
 * The members that may hold a share of the budget. If the cluster is divided, each part must still count the members of
 * the other one. So a member that vanished counts for some minutes. One that said goodbye counts until no other node
 * can use its share any more. Pure.
 */
export interface MemberRoll {
  /** Sets the members that are known now, without this node. */
  update(present: Iterable<PeerId>, nowMs: number): void;
  saidGoodbye(peer: PeerId, nowMs: number): void;
  /** Whether the peer counts. */
  has(peer: PeerId): boolean;
  /** Number of members that count, including this node. */
  count(nowMs: number): number;
  /** Time at which the number changes. */
  wakeAtMs(): number | undefined;
}

/** Time for which a member that vanished still counts. */
export const VANISHED_MS = 300_000;
/** Time for which a member that said goodbye still counts. Longer than any promise of a share. */
const GOODBYE_MS = 60_000;

export function createMemberRoll(self: PeerId): MemberRoll {
  /** For each member, the time until which it counts. */
  const untilMs = new Map<PeerId, number>();
  const saidGoodbye = new Map<PeerId, number>();
  return {
    update(present, nowMs) {
      const here = new Set(present);
      for (const peer of here) untilMs.set(peer, Infinity);
      for (const [peer, until] of untilMs) {
        if (until !== Infinity || here.has(peer)) continue;
        const goodbyeAtMs = saidGoodbye.get(peer);
        untilMs.set(peer, goodbyeAtMs === undefined ? nowMs + VANISHED_MS : goodbyeAtMs + GOODBYE_MS);
      }
      saidGoodbye.clear();
    },
    saidGoodbye: (peer, nowMs) => void saidGoodbye.set(peer, nowMs),
    has: (peer) => peer === self || untilMs.has(peer),
    count(nowMs) {
      for (const [peer, until] of untilMs) if (until <= nowMs) untilMs.delete(peer);
      return untilMs.size + 1;
    },
    wakeAtMs() {
      let wakeMs = Infinity;
      for (const until of untilMs.values()) wakeMs = Math.min(wakeMs, until);
      return wakeMs === Infinity ? undefined : wakeMs;
    },
  };
}

/**
 * Without a seeder the members grant in turns of this length, in milliseconds. So a broken member does not grant for
 * ever.
 */
export const GRANTOR_TURN_MS = 120_000;

/**
 * The peers that may grant, best first: the connected seeders, or all members if there is none, ordered by rendezvous.
 * This node is the last. `turn` counts the turns of members since 1970.
 */
export function rankGrantors(
  self: PeerId,
  candidates: { readonly seeders: readonly PeerId[]; readonly members: readonly PeerId[] },
  turn = 0,
): PeerId[] {
  const hasSeeder = candidates.seeders.length > 0;
  const pool = hasSeeder ? candidates.seeders : candidates.members;
  const scored = [...new Set(pool)].map((peer) => ({ peer, score: scoreOf(peer, hasSeeder ? 0 : turn) }));
  const best = scored.sort((a, b) => b.score - a.score || (a.peer < b.peer ? 1 : -1)).map(({ peer }) => peer);
  const own = best.indexOf(self);
  return own >= 0 ? best.slice(0, own + 1) : [...best, self];
}

function scoreOf(peer: PeerId, turn: number): number {
  return pieceScore(textKey(`budget/${peer}`), turn);
}
