import { memoryOf, usageOfThreads, usageOfTree } from '@quarry/rig';
import type { WatchedProcess } from '../download-method.ts';

interface Cost {
  readonly cpuSeconds: number;
  readonly mainSeconds: number;
  readonly transferSeconds: number;
  readonly privateMiB: number;
}

async function costOf(pid: number): Promise<Cost> {
  const threads = await usageOfThreads(pid);
  const secondsOf = (prefix: string): number =>
    threads.reduce((sum, { name, cpuSeconds }) => sum + (name.startsWith(prefix) ? cpuSeconds : 0), 0);
  const byThread = { mainSeconds: secondsOf('main'), transferSeconds: secondsOf('transfer') };
  return { ...(await usageOfTree(pid)), ...(await memoryOf(pid)), ...byThread };
}

/**
 * Call before the storm to take a baseline. The returned function then describes the mean CPU time and memory of a
 * host's daemon.
 */
export async function watchDaemonCost(
  processes: () => readonly WatchedProcess[],
): Promise<() => Promise<readonly string[]>> {
  const measure = async (): Promise<ReadonlyMap<number, Cost>> => {
    const measuring = processes()
      .filter(({ host }) => host !== undefined)
      .map(async ({ pid }) => [pid, await costOf(pid)] as const);
    return new Map((await Promise.allSettled(measuring)).flatMap((each) => ('value' in each ? [each.value] : [])));
  };
  const before = await measure();
  return async () => {
    const pairs = [...(await measure())].flatMap(([pid, end]) => {
      const start = before.get(pid);
      return start ? [{ start, end }] : [];
    });
    if (pairs.length === 0) return [];
    const mean = (pick: (pair: (typeof pairs)[number]) => number, digits: number): string =>
      (pairs.reduce((sum, pair) => sum + pick(pair), 0) / pairs.length).toFixed(digits);
    return [
      `on average, a daemon used ${mean(({ start }) => start.cpuSeconds, 1)} s of CPU time before the storm and ` +
        `${mean(({ start, end }) => end.cpuSeconds - start.cpuSeconds, 1)} s during it ` +
        `(${mean(({ start, end }) => end.mainSeconds - start.mainSeconds, 1)} s on its main thread and ` +
        `${mean(({ start, end }) => end.transferSeconds - start.transferSeconds, 1)} s on transfer threads), and had ` +
        `${mean(({ start }) => start.privateMiB, 0)} MiB of private memory before and ` +
        `${mean(({ end }) => end.privateMiB, 0)} MiB after`,
    ];
  };
}
