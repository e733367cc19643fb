/** The only election: all hosts put the possible trackers in the same order, and each uses the first that answers. */
import type { PeerId } from '@quarry/content';
import type { Member } from '../members/member.ts';

export interface Candidate extends Pick<Member, 'peer' | 'role' | 'addresses'> {
  /** This host, while no other host uses its tracker. The others may not know it, so it goes to them. */
  readonly isUnused?: boolean;
}

/** Seeders come first, then nodes. Each group is ordered by peer id. */
export function compareCandidates(a: Candidate, b: Candidate): number {
  const group = ({ role, isUnused = false }: Candidate): number => (role === 'seeder' ? 0 : 1 + Number(isUnused));
  return group(a) - group(b) || Number(a.peer > b.peer) - Number(a.peer < b.peer);
}

/** The last attempt to use a candidate. `retryAtMs` is undefined while the attempt runs. */
export interface Attempt {
  readonly beganAtMs: number;
  readonly retryAtMs: number | undefined;
  /** Attempts and sessions that have ended since the candidate last worked. */
  readonly failures: number;
}

export interface ElectionState {
  readonly self: PeerId;
  readonly current: PeerId | undefined;
  /** All candidates in their order, this host among them. */
  readonly ranked: readonly Candidate[];
  readonly attempts: ReadonlyMap<PeerId, Attempt>;
  /** Without a tracker, the host uses its own one not before the first time, and at the latest at the second. */
  readonly aloneNotBeforeMs: number;
  readonly aloneAtLatestMs: number;
}

/** A candidate that has not answered after this time no longer delays the next one. */
const STAGGER_MS = 750;
const MAX_RUNNING = 4;

/** The candidate to try now, if any. Only candidates before the current tracker are tried. */
export function nextCandidate(state: ElectionState, nowMs: number): Candidate | undefined {
  const { self, current, ranked, attempts } = state;
  const own = ranked.find(({ peer }) => peer === self);
  const isOwnRunning = attempts.has(self) && attempts.get(self)?.retryAtMs === undefined;
  if (current === undefined && nowMs >= state.aloneAtLatestMs && !isOwnRunning) return own;
  let running = 0;
  for (const candidate of ranked) {
    if (candidate.peer === current || running >= MAX_RUNNING) return undefined;
    const attempt = attempts.get(candidate.peer);
    if (attempt && attempt.retryAtMs === undefined) {
      if (attempt.failures > 0) continue; // it will probably fail again
      if (nowMs - attempt.beganAtMs < STAGGER_MS) return undefined;
      running += 1;
    } else if (candidate === own) {
      return current !== undefined || (running === 0 && nowMs >= state.aloneNotBeforeMs) ? own : undefined;
    } else if (nowMs >= (attempt?.retryAtMs ?? 0)) return candidate;
  }
  return undefined;
}

/** Seeders are tried again each second. A node that was lost may be gone for good, and many hosts would dial it. */
export function retryAfterMs({ role }: Pick<Candidate, 'role'>, failures: number): number {
  return role === 'seeder' ? 1000 : Math.min(30_000, 500 * 2 ** failures);
}
