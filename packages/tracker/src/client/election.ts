/** Tracker election: every host ranks the candidates in the same order and uses the first one that responds. */
import type { PeerId } from '@quarry/content';
import { backoffMs } from '@quarry/runtime';
import type { Member } from '../members/member.ts';

export interface Candidate extends Pick<Member, 'peer' | 'role' | 'addresses'> {
  /**
   * True if the candidate is this host and no other host uses its tracker. Such a candidate ranks last, because the
   * other hosts may not know about it.
   */
  readonly isUnused?: boolean;
}

/** Ranks seeders before nodes, and orders each group by peer ID. */
export function compareCandidates(a: Candidate, b: Candidate): number {
  const group = ({ role, isUnused = false }: Candidate): number => (role === 'seeder' ? 0 : 1 + Number(isUnused));
  return group(a) - group(b) || Number(a.peer > b.peer) - Number(a.peer < b.peer);
}

/** The most recent attempt to connect to a candidate. `retryAtMs` is undefined while the attempt is in progress. */
export interface Attempt {
  readonly beganAtMs: number;
  readonly retryAtMs: number | undefined;
  /** The number of failed attempts and lost sessions since the candidate last worked. */
  readonly failures: number;
}

export interface ElectionState {
  readonly self: PeerId;
  readonly current: PeerId | undefined;
  /** All candidates in rank order, including this host. */
  readonly ranked: readonly Candidate[];
  readonly attempts: ReadonlyMap<PeerId, Attempt>;
  /**
   * The earliest and the latest time at which a host that has found no tracker falls back to acting as its own tracker.
   */
  readonly standaloneNotBeforeMs: number;
  readonly standaloneAtLatestMs: number;
}

/** If a candidate has not responded within this time, the next candidate is tried in parallel. */
const STAGGER_MS = 750;
const MAX_RUNNING = 4;

/** Returns the candidate to try now, if any. Only candidates that outrank the current tracker are tried. */
export function nextCandidate(state: ElectionState, nowMs: number): Candidate | undefined {
  const { self, current, ranked, attempts } = state;
  const own = ranked.find(({ peer }) => peer === self);
  const isOwnRunning = attempts.has(self) && attempts.get(self)?.retryAtMs === undefined;
  if (current === undefined && nowMs >= state.standaloneAtLatestMs && !isOwnRunning) return own;
  let running = 0;
  for (const candidate of ranked) {
    if (candidate.peer === current || running >= MAX_RUNNING) return undefined;
    const attempt = attempts.get(candidate.peer);
    if (attempt && attempt.retryAtMs === undefined) {
      if (attempt.failures > 0) continue; // likely to fail again, so do not wait for it
      if (nowMs - attempt.beganAtMs < STAGGER_MS) return undefined;
      running += 1;
    } else if (candidate === own) {
      return current !== undefined || (running === 0 && nowMs >= state.standaloneNotBeforeMs) ? own : undefined;
    } else if (nowMs >= (attempt?.retryAtMs ?? 0)) return candidate;
  }
  return undefined;
}

/**
 * Seeders are retried every second. Nodes get exponential backoff, because a lost node may never return and many hosts
 * would keep dialing it.
 */
export function retryAfterMs({ role }: Pick<Candidate, 'role'>, failures: number): number {
  return role === 'seeder' ? 1000 : backoffMs(failures, 500, 30_000);
}
