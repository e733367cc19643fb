import type { ScanReport } from './scan-tally.ts';

/** Unshelves that all begin at once, each of an image taken at random. */
export interface StormPlan {
  readonly unshelves: number;
  readonly hosts: number;
  /** Speed of the link of each host. */
  readonly linkBytesPerSecond: number;
  /** Speed of the link of the image store. */
  readonly originBytesPerSecond: number;
}

export interface StormCase {
  /** What leaves the image store. With Quarry, an upper limit. */
  readonly storeBytes: number;
  /** Time that the slowest link needs for it. */
  readonly seconds: number;
}

export interface StormEstimate extends StormPlan {
  /** Without Quarry: each unshelve reads its whole image from the store. */
  readonly today: StormCase;
  /** With Quarry, if no host has any data. */
  readonly cold: StormCase;
  /** With Quarry, if all hosts have the public data that images share. */
  readonly baseCached: StormCase;
}

type Scanned = Pick<ScanReport, 'images' | 'readBytes' | 'zeroBytes' | 'uniqueBytes' | 'ownBytes'>;

/**
 * Estimates a storm from the averages of a scan. Upper bound for several images: all shared data once, plus the own
 * data of each image.
 */
export function estimateStorm(scanned: Scanned, plan: StormPlan): StormEstimate {
  const { images, readBytes, zeroBytes, uniqueBytes, ownBytes } = scanned;
  const { unshelves, hosts, linkBytesPerSecond, originBytesPerSecond } = plan;
  const mean = (bytes: number): number => bytes / Math.max(1, images.read);
  const needOf = (count: number): number =>
    Math.min(uniqueBytes - ownBytes + count * mean(ownBytes), count * mean(readBytes - zeroBytes));
  const caseOf = (storeBytes: number, hostBytes: number): StormCase => ({
    storeBytes,
    seconds: Math.max(storeBytes / originBytesPerSecond, hostBytes / linkBytesPerSecond),
  });
  const perHost = Math.ceil(unshelves / hosts);
  const different = Math.min(unshelves, images.found);
  return {
    ...plan,
    today: caseOf(unshelves * mean(readBytes), perHost * mean(readBytes)),
    cold: caseOf(needOf(different), needOf(perHost)),
    baseCached: caseOf(different * mean(ownBytes), perHost * mean(ownBytes)),
  };
}
