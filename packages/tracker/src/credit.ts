import type { PeerId } from '@quarry/content';
import type { Clock } from '@quarry/runtime';

/** A message costs its bytes, and this many more. */
const MESSAGE_COST = 1024;
/** An honest host sends at most 400 small messages in a second. */
const PER_SECOND = 2 ** 20;
/** Enough for everything that a large seeder reports when it connects: 32 MiB, or two seconds of work. */
const BURST_MS = 32_000;
/** A peer may use a sixteenth of this host's time. */
const TIME_FACTOR = 16;
/** One piece of work counts for at most this time, because the process may have been suspended meanwhile. */
const MAX_WORK_MS = 1000;
const MAX_PEERS = 8192;

/** Bounds the work that one peer can cause on this host. A new session brings no new credit. */
export interface Credit {
  /** Returns false, and charges nothing, if the peer has too little credit. */
  take(peer: PeerId, bytes: number): boolean;
  /** Charges bytes that this host sends because of the peer, even if the credit is too small. */
  chargeBytes(peer: PeerId, bytes: number): void;
  isSpent(peer: PeerId): boolean;
  /** Whether less than half of the credit is left. */
  isLow(peer: PeerId): boolean;
  /** Charges the time that `work` takes, because a few bytes can cause much work. The peers share it equally. */
  timed<T>(peers: readonly PeerId[], work: () => T): T;
}

export function createCredit(clock: Clock): Credit {
  /** When each peer has its full credit again (the generic cell rate algorithm of ITU-T I.371). */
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
