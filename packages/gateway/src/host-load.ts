import { readFile } from 'node:fs/promises';
import { availableParallelism } from 'node:os';
import type { Clock } from '@quarry/runtime';

/** Reports whether this host has CPU time for background work. */
export interface HostLoad {
  /** Resolves at once if the host was not busy lately, else after the next measurement. */
  isBusy(): Promise<boolean>;
}

const EVERY_MS = 250;
/**
 * A host with less idle CPU time is busy. In cores. An ingest that catches up takes a whole core for SHA-512 alone, so
 * with less it would slow down the stream that Nova waits for.
 */
const MIN_IDLE_CORES = 1;

/** The idle part of the CPU time between two contents of /proc/stat, from 0 to 1. */
export function idleShare(before: string, after: string): number {
  const [then, now] = [before, after].map((stat) => /^cpu +([\d ]+)/.exec(stat)?.[1]?.split(' ').map(Number) ?? []);
  const spent = (now ?? []).slice(0, 8).map((ticks, i) => ticks - (then?.[i] ?? 0)); // later columns repeat these
  const total = spent.reduce((sum, ticks) => sum + ticks, 0);
  return total > 0 ? ((spent[3] ?? 0) + (spent[4] ?? 0)) / total : 1;
}

export function createHostLoad({ clock }: { readonly clock: Clock }): HostLoad {
  let last = { stat: '', atMs: -Infinity, isBusy: false };
  let measuring: Promise<void> | undefined;
  const measure = async (): Promise<void> => {
    if (last.isBusy) await clock.sleep(EVERY_MS);
    const stat = await readFile('/proc/stat', 'utf8').catch(() => ''); // a host whose load is unknown counts as idle
    const isRecent = clock.now() - last.atMs < 4 * EVERY_MS;
    const isBusy = isRecent && idleShare(last.stat, stat) * availableParallelism() < MIN_IDLE_CORES;
    last = { stat, atMs: clock.now(), isBusy };
    measuring = undefined;
  };
  return {
    async isBusy() {
      if (last.isBusy || clock.now() - last.atMs >= EVERY_MS) await (measuring ??= measure());
      return last.isBusy;
    },
  };
}
