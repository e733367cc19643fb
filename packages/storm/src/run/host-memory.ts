import { peaksOfTree, type ProcessPeak } from '@quarry/rig';
import type { WatchedProcess } from '../download-method.ts';

/**
 * Returns the highest peak memory of any host since its processes started, in MiB. It reads the per-process peaks that
 * the kernel records, so no sampling is needed and short spikes are not missed.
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

/**
 * Sums the peaks as if they had occurred simultaneously. The processes run the same program, so its pages are counted
 * once.
 */
export function sumOfPeaks(peaks: readonly ProcessPeak[]): number {
  const ownMiB = peaks.reduce((sum, { peakRssMiB, programMiB }) => sum + peakRssMiB - programMiB, 0);
  return ownMiB + Math.max(0, ...peaks.map(({ programMiB }) => programMiB));
}
