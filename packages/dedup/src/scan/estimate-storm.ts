import type { ScanReport } from './scan-tally.ts';

/** An unshelve storm in which all unshelves start simultaneously, each with a randomly chosen image. */
export interface StormPlan {
  readonly unshelves: number;
  readonly hosts: number;
  /** Network bandwidth of each host. */
  readonly linkBytesPerSecond: number;
  /** Network bandwidth of the Glance store. */
  readonly originBytesPerSecond: number;
}

export interface StormCase {
  /** Bytes read from the Glance store. With Quarry, this is an upper bound. */
  readonly storeBytes: number;
  /** Transfer time on the bottleneck link. */
  readonly seconds: number;
}

export interface StormEstimate extends StormPlan {
  /** Without Quarry, where every unshelve reads its entire image from the Glance store. */
  readonly today: StormCase;
  /** With Quarry and empty caches on all hosts. */
  readonly cold: StormCase;
  /** With Quarry, when every host has already cached the public data that images share. */
  readonly baseCached: StormCase;
}

type Scanned = Pick<ScanReport, 'images' | 'readBytes' | 'zeroBytes' | 'uniqueBytes' | 'ownBytes'>;

/**
 * Estimates the cost of an unshelve storm from a scan's averages. A set of images needs at most one copy of all shared
 * data, plus the data that is unique to each image.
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
