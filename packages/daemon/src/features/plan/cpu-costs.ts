/** What image data costs the processors of a host, and the rate that follows from it. */

/** CPU seconds per GB of uncompressed data. */
export interface CpuCost {
  /** All threads of the host together. */
  readonly all: number;
  /** The busiest thread. */
  readonly busiest: number;
}

export type CpuCosts = Readonly<Record<'unshelve' | 'send' | 'download', CpuCost>>;

/** `npm run bench -- cpu --size 1GiB` has measured these on ext4. Each comment names the row of its table. */
export const cpuCosts: CpuCosts = {
  /** "an unshelve, per GB of contiguous changes" */
  unshelve: { all: 3.4, busiest: 0.72 },
  /** "sending these changes" */
  send: { all: 0.95, busiest: 0.25 },
  /** "a download from the cache" */
  download: { all: 1.3, busiest: 0.54 },
};

const FREE: CpuCost = { all: 0, busiest: 0 };
/** For a forecast in which only the links count. */
export const noCpuCosts: CpuCosts = { unshelve: FREE, send: FREE, download: FREE };

/**
 * Returns the bytes per second that a host can handle. One thread can use only one core, and all threads share the
 * cores. If their number is unknown, only the busiest thread counts.
 */
export function cpuBytesPerSecond({ all, busiest }: CpuCost, cores: number | undefined): number {
  return 1e9 / Math.max(busiest, all / (cores ?? Infinity));
}
