/** Estimates how long a batch will take: its lower bound on realistic links and processors, multiplied by a factor. */
import { boundOf } from '@quarry/content/bound';
import type { Workload } from '@quarry/content/bound';
import { cpuBytesPerSecond, cpuCosts } from './cpu-costs.ts';
import type { PlanWorkload } from './plan-workload.ts';

/** Assumptions of the forecast. */
export const planDefaults = {
  /** Headers per byte of content: 66 bytes for each segment of 1,448 bytes, and 66 for every second acknowledgement. */
  headerPart: 0.069,
  /** Time from the request of a client to the first stream: Glance, the tracker and peers are asked. */
  startMs: 250,
  /** Time from the last received chunk until the client has the last byte. */
  endMs: 50,
  cpuCosts,
  /** Duration relative to the lower bound, by number of hosts. */
  factors: [
    [20, 1.05],
    [100, 1.1],
    [300, 1.12],
    [1000, 1.13],
  ] as readonly (readonly [hosts: number, factor: number])[],
};

export type PlanOptions = Readonly<typeof planDefaults>;

/**
 * The end of each unshelve in milliseconds after the start of the batch. Infinity: it never ends.
 * @param imageBytes size of each image, as the client receives it
 */
export function expectedEndsMs(workload: PlanWorkload, imageBytes: readonly number[], options: PlanOptions): number[] {
  const { unshelves, hosts } = workload;
  const { boundMs, ownMs } = boundOf(onRealLinks(workload, options));
  if (boundMs === Infinity) return unshelves.map(() => Infinity);
  // An unshelve that shares nothing ends when its own links are done, and the last one when all links are.
  const latestOwnMs = Math.max(1, ...unshelves.map(({ atMs }, i) => atMs + (ownMs[i] ?? 0)));
  const stretch = Math.max(1, boundMs / latestOwnMs) * factorFor(hosts.length, options.factors);
  return unshelves.map(({ image, host, atMs }, i) => {
    const downloadMs = (ownMs[i] ?? 0) * stretch + options.endMs;
    // The host also reads and delivers the bytes that it has already.
    const rebuildBytesPerSecond = cpuBytesPerSecond(options.cpuCosts.download, hosts[host]?.cores);
    const rebuildMs = ((imageBytes[image] ?? 0) / rebuildBytesPerSecond) * 1000;
    return atMs + options.startMs + Math.max(downloadMs, rebuildMs);
  });
}

/** Interpolates between two entries, and uses the nearest entry beyond the ends. */
export function factorFor(hosts: number, factors: PlanOptions['factors']): number {
  const above = factors.findIndex(([count]) => count >= hosts);
  const high = factors[above];
  const low = factors[above - 1];
  if (!high) return factors.at(-1)?.[1] ?? 1;
  if (!low) return high[1];
  return low[1] + ((high[1] - low[1]) * (hosts - low[0])) / (high[0] - low[0]);
}

/**
 * Slows the links by the part that headers take, which the origin budget does not count. A daemon also cannot fill a
 * link that is faster than its processors.
 */
function onRealLinks(workload: PlanWorkload, { headerPart, cpuCosts: costs }: PlanOptions): Workload {
  const { hosts, zones, origin, seederCores = [] } = workload;
  const payload = (bytesPerSecond: number): number => bytesPerSecond / (1 + headerPart);
  const seederRates = Array.from({ length: origin.seeders }, (_, i) => cpuBytesPerSecond(costs.send, seederCores[i]));
  const seedersBytesPerSecond = origin.seeders > 0 ? seederRates.reduce((sum, rate) => sum + rate) : Infinity;
  return {
    ...workload,
    hosts: hosts.map(({ zone, upBytesPerSecond, downBytesPerSecond, cores }) => ({
      zone,
      upBytesPerSecond: Math.min(payload(upBytesPerSecond), cpuBytesPerSecond(costs.send, cores)),
      downBytesPerSecond: Math.min(payload(downBytesPerSecond), cpuBytesPerSecond(costs.unshelve, cores)),
    })),
    zones: zones.map(({ downBytesPerSecond }) => ({ downBytesPerSecond: payload(downBytesPerSecond) })),
    origin: { ...origin, bytesPerSecond: Math.min(payload(origin.bytesPerSecond), seedersBytesPerSecond) },
  };
}
