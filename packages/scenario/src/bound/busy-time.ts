import { limits } from '@quarry/content';
import type { Storm, StormImage } from '../storm.ts';

/** Returns the size of an image in bytes, excluding zeros. */
export function imageBytesOf(image: StormImage | undefined): number {
  return limits.fixedChunkBytes * (image?.runs ?? []).reduce((sum, { chunkCount }) => sum + chunkCount, 0);
}

/** Returns the size of an image's file in Glance, in bytes. */
export function fileBytesOf(image: StormImage | undefined): number {
  return imageBytesOf(image) * (image?.fileSizeFactor ?? 1);
}

/** Returns the bytes that an image does not share with its base image. Without a base image, this is its size. */
export function deltaBytesOf({ images }: Pick<Storm, 'images'>, image: number): number {
  const { runs = [], base } = images[image] ?? {};
  const basePacks = new Set(images[base ?? -1]?.runs.map(({ pack }) => pack));
  return imageBytesOf({ name: '', runs: runs.filter(({ pack }) => !basePacks.has(pack)) });
}

/**
 * Returns the images that must be read from the Glance store in full, by a host or a seeder: unread images, and
 * snapshots whose replica hosts are all dead from the start.
 */
export function unreadImagesOf({ images, faults, origin }: Storm): ReadonlySet<number> {
  const dead = new Set(faults.flatMap((fault) => (fault.kind === 'kill' && fault.atMs === 0 ? [fault.host] : [])));
  for (const fault of faults) if (fault.kind === 'restart') dead.delete(fault.host);
  const isLost = ({ replicaHosts }: StormImage): boolean =>
    origin.isReadable && replicaHosts?.every((host) => dead.has(host)) === true;
  return new Set(images.flatMap((image, index) => (image.isUnread || isLost(image) ? [index] : [])));
}

/**
 * Roughly estimates how long the busiest resource works during a storm, in milliseconds. Unlike T*, it includes CPUs,
 * disks and cache misses, but ignores arrival times and is not a bound. It is used to choose time limits and time
 * scales.
 */
export function estimateBusyMs(storm: Storm): number {
  const { hosts, images, origin, hostCosts } = storm;
  const requested = new Set(storm.unshelves.map(({ image }) => image));
  const unreadBytes = sum(unreadImagesOf(storm).intersection(requested), (image) => fileBytesOf(images[image]));
  let seconds = unreadBytes / Math.min(origin.bytesPerSecond, origin.budgetBytesPerSecond);
  for (const [index, unshelves] of Map.groupBy(storm.unshelves, ({ host }) => host)) {
    const { downBytesPerSecond = Infinity, diskWriteBytesPerSecond = Infinity } = hosts[index] ?? {};
    const needed = new Set(unshelves.flatMap(({ image }) => [image, images[image]?.base ?? image]));
    const bytes = sum(needed, (image) => deltaBytesOf(storm, image));
    // A host receives the data, sends about as much to others, and may have to copy it.
    const copies = hostCosts?.cloneDisks === false ? 1 : 0;
    const cpuSeconds = (2 * bytes) / (hostCosts?.cpuBytesPerSecond ?? Infinity);
    const diskSeconds = ((1 + copies) * bytes) / diskWriteBytesPerSecond;
    const readSeconds = bytes / (hostCosts?.diskReadBytesPerSecond ?? Infinity);
    seconds = Math.max(seconds, bytes / downBytesPerSecond, cpuSeconds, diskSeconds, readSeconds);
  }
  return 1000 * seconds;
}

function sum(images: ReadonlySet<number>, bytesOf: (image: number) => number): number {
  return images.values().reduce((total, image) => total + bytesOf(image), 0);
}
