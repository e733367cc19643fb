import type { WatchedProcess } from '../contestant.ts';
import { peaksOfTree } from '../toolkit/process-usage.ts';
import type { ProcessPeak } from '../toolkit/process-usage.ts';

/**
 * Peak memory of the host that needed the most, in MiB, since its processes started. The kernel records the peak of
 * each process, so nothing is sampled and no short peak is missed.
 */
export async function measureHostMemory(processes: readonly WatchedProcess[]): Promise<number> {
  const hosts = Map.groupBy(processes, ({ host }) => host);
  hosts.delete(undefined);
  const peaks = hosts.values().map(async (watched) => {
    const trees = await Promise.all(watched.map(({ pid }) => peaksOfTree(pid)));
    return sumOfPeaks(trees.flat()) + Math.max(...watched.map(({ clientRssMiB = 0 }) => clientRssMiB));
  });
  return Math.max(0, ...(await Promise.all(peaks)));
}

/** Adds peaks as if they came at the same time. The processes run the same program, whose pages count once. */
export function sumOfPeaks(peaks: readonly ProcessPeak[]): number {
  const ownMiB = peaks.reduce((sum, { peakRssMiB, programMiB }) => sum + peakRssMiB - programMiB, 0);
  return ownMiB + Math.max(0, ...peaks.map(({ programMiB }) => programMiB));
}
