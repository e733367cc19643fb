import type { Clock } from '@quarry/runtime';

/** A message costs its bytes, and this many more. */
const MESSAGE_COST = 1024;
/** An honest host sends at most 400 small messages in a second. */
const PER_SECOND = 2 ** 20;
/** Enough for everything that a large seeder reports when it connects: 32 MiB, or two seconds of work. */
const BURST_MS = 32_000;
/** A machine may use a sixteenth of this host's time. */
const TIME_FACTOR = 16;
/** One piece of work counts for at most this time, because the process may have been suspended meanwhile. */
const MAX_WORK_MS = 1000;
const MAX_MACHINES = 8192;

/** Bounds the work that one machine can cause on this host. A new session or identity brings no new credit. */
export interface Credit {
  /** Returns false, and charges nothing, if the machine has too little credit. */
  take(machine: string, bytes: number): boolean;
  isSpent(machine: string): boolean;
  /** Whether less than half of the credit is left. */
  isLow(machine: string): boolean;
  /** Charges the time that `work` takes, because a few bytes can cause much work. */
  timed<T>(machine: string, work: () => T): T;
}

export function createCredit(clock: Clock): Credit {
  /** When each machine has its full credit again (the generic cell rate algorithm of ITU-T I.371). */
  const fullAtMs = new Map<string, number>();
  const usedMs = (machine: string): number => Math.max(0, (fullAtMs.get(machine) ?? -Infinity) - clock.now());
  const charge = (machine: string, ms: number): void => {
    fullAtMs.set(machine, clock.now() + usedMs(machine) + ms);
    if (fullAtMs.size > MAX_MACHINES) fullAtMs.delete(fullAtMs.keys().next().value as string);
  };
  return {
    take(machine, bytes) {
      const ms = ((bytes + MESSAGE_COST) * 1000) / PER_SECOND;
      if (usedMs(machine) + ms > BURST_MS) return false;
      charge(machine, ms);
      return true;
    },
    isSpent: (machine) => usedMs(machine) > BURST_MS,
    isLow: (machine) => usedMs(machine) > BURST_MS / 2,
    timed(machine, work) {
      const beganAtMs = clock.now();
      try {
        return work();
      } finally {
        charge(machine, TIME_FACTOR * Math.min(MAX_WORK_MS, clock.now() - beganAtMs));
      }
    },
  };
}
