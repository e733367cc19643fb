import type { PeerId } from '@quarry/content';
import type { Clock } from '@quarry/runtime';

/** Fixed overhead charged for each message, in bytes, on top of its size. */
const MESSAGE_COST = 1024;
/** Credit earned per second, in bytes. A well-behaved host sends at most 400 small messages per second. */
const PER_SECOND = 2 ** 20;
/**
 * Maximum accumulated credit: 32 MiB, or two seconds of processing. This covers a large seeder's initial state report.
 */
const BURST_MS = 32_000;
/** A peer is allowed 1/16 of this host's processing time. */
const TIME_FACTOR = 16;
/** Cap on the time charged for one task, because the process may have been suspended while it ran. */
const MAX_WORK_MS = 1000;
const MAX_PEERS = 8192;

/** A per-peer rate limit on the work that a peer can cause on this host. Reconnecting does not reset it. */
export interface Credit {
  /** Charges for a message of this size. Returns false, without charging, if the peer has insufficient credit. */
  take(peer: PeerId, bytes: number): boolean;
  /** Charges for bytes that this host sends on the peer's behalf, even if that overdraws the credit. */
  chargeBytes(peer: PeerId, bytes: number): void;
  isSpent(peer: PeerId): boolean;
  /** Whether less than half of the credit is left. */
  isLow(peer: PeerId): boolean;
  /**
   * Charges for the time that `work` takes, split equally among the peers, because a small message can be expensive to
   * process.
   */
  timed<T>(peers: readonly PeerId[], work: () => T): T;
}

export function createCredit(clock: Clock): Credit {
  /** When each peer's credit will be fully replenished (the generic cell rate algorithm of ITU-T I.371). */
  const fullAtMs = new Map<PeerId, number>();
  const usedMs = (peer: PeerId): number => Math.max(0, (fullAtMs.get(peer) ?? -Infinity) - clock.now());
  const charge = (peer: PeerId, ms: number): void => {
    fullAtMs.set(peer, clock.now() + usedMs(peer) + ms);
    if (fullAtMs.size > MAX_PEERS) fullAtMs.delete(fullAtMs.keys().next().value as PeerId);
  };
  return {
    take(peer, bytes) {
      const ms = ((bytes + MESSAGE_COST) * 1000) / PER_SECOND;
      if (usedMs(peer) + ms > BURST_MS) return false;
      charge(peer, ms);
      return true;
    },
    chargeBytes: (peer, bytes) => charge(peer, (bytes * 1000) / PER_SECOND),
    isSpent: (peer) => usedMs(peer) > BURST_MS,
    isLow: (peer) => usedMs(peer) > BURST_MS / 2,
    timed(peers, work) {
      const beganAtMs = clock.now();
      try {
        return work();
      } finally {
        const workMs = Math.min(MAX_WORK_MS, clock.now() - beganAtMs);
        for (const peer of peers) charge(peer, (TIME_FACTOR * workMs) / peers.length);
      }
    },
  };
}
