import type { Storm } from './storm.ts';

/**
 * Returns the visibility of each image. An image is public if several hosts unshelve it, or if it is a base image,
 * meaning that all of its chunks also appear in other images. The rest are private snapshots in a single project.
 */
export function visibilities({ images, unshelves }: Storm): readonly ('public' | 'private')[] {
  const unshelvesOf = Map.groupBy(unshelves, ({ image }) => image);
  const users = new Map<number, number>();
  for (const { runs } of images)
    for (const pack of new Set(runs.map((run) => run.pack))) users.set(pack, (users.get(pack) ?? 0) + 1);
  return images.map(({ runs, base }, image) => {
    const isBase = base === undefined && runs.every(({ pack }) => (users.get(pack) ?? 0) > 1);
    return isBase || (unshelvesOf.get(image)?.length ?? 0) > 1 ? 'public' : 'private';
  });
}
