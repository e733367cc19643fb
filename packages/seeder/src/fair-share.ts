/** Decides how projects share the reads and the disk of a seeder, so that no user can take all of either. */
import type { WatchedImage } from './watch-state.ts';

/** The project whose share an image uses. Undefined for public images, which only operators can create. */
export function projectOf({ visibility, owner }: WatchedImage): string | undefined {
  return visibility === 'public' ? undefined : owner;
}

/** Returns the projects that may start no further read, because they have half of `maxReads`. */
export function projectsAtLimit(reading: readonly WatchedImage[], maxReads: number): ReadonlySet<string> {
  const byProject = Map.groupBy(reading, projectOf);
  return new Set([...byProject].flatMap(([project, { length }]) => (project && 2 * length >= maxReads ? project : [])));
}

/**
 * Images that fail again and again come last. Otherwise it sorts by priority, then by time, then by size, so that many
 * small images come before a large one.
 */
export function isBefore(a: WatchedImage, b: WatchedImage): boolean {
  if (a.attempts > 1 !== b.attempts > 1) return b.attempts > 1;
  if (a.priority !== b.priority) return a.priority > b.priority;
  if (a.queuedAtMs !== b.queuedAtMs) return a.queuedAtMs < b.queuedAtMs;
  return a.imageBytes < b.imageBytes;
}

/**
 * Selects seeded images that give up `missingBytes` of a full store for `wanted`: the oldest images of the project that
 * has the most. A project gives way only to public images, and to projects that would still have less. So two projects
 * never displace each other in turn. Returns no image if that frees too little.
 */
export function displacedBy(
  wanted: WatchedImage,
  missingBytes: number,
  images: readonly WatchedImage[],
): readonly WatchedImage[] {
  const shares = new Map<string | undefined, { bytes: number; readonly images: WatchedImage[] }>();
  for (const image of images) {
    const project = projectOf(image);
    if (image.stage !== 'seeded' || project === undefined) continue;
    const share = shares.get(project) ?? { bytes: 0, images: [] };
    share.bytes += image.imageBytes;
    share.images.push(image);
    shares.set(project, share);
  }
  const project = projectOf(wanted);
  const ownBytes = project === undefined ? 0 : (shares.get(project)?.bytes ?? 0) + wanted.imageBytes;
  const displaced: WatchedImage[] = [];
  for (let freedBytes = 0; freedBytes < missingBytes; ) {
    const largest = shares.values().reduce((a, b) => (b.bytes > a.bytes ? b : a), { bytes: 0, images: [] });
    const image = largest.bytes > ownBytes ? largest.images.shift() : undefined;
    if (!image) return [];
    displaced.push(image);
    largest.bytes -= image.imageBytes;
    freedBytes += image.imageBytes;
  }
  return displaced;
}
