import type { Clock } from '@quarry/runtime';

/** A message costs its bytes, and this many more. */
const MESSAGE_COST = 1024;
/** An honest host sends at most 200 small messages in a second. */
const PER_SECOND = 2 ** 20;
/** Enough for everything that a large seeder reports when it connects. */
const BURST = 2 ** 25;
const MAX_MACHINES = 8192;

/** Bounds the work that one machine can cause in the tracker. A new session or identity brings no new credit. */
export function createCredit(clock: Clock): { take(machine: string, bytes: number): boolean } {
  /** When each machine has its full credit again (the generic cell rate algorithm of ITU-T I.371). */
  const fullAtMs = new Map<string, number>();
  return {
    take(machine, bytes) {
      const nowMs = clock.now();
      const next = Math.max(nowMs, fullAtMs.get(machine) ?? 0) + ((bytes + MESSAGE_COST) * 1000) / PER_SECOND;
      if (next - nowMs > (BURST * 1000) / PER_SECOND) return false;
      if (fullAtMs.set(machine, next).size > MAX_MACHINES) fullAtMs.delete(fullAtMs.keys().next().value as string);
      return true;
    },
  };
}
