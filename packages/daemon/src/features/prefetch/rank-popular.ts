/** Selects the images for `quarry prefetch --popular`. Has no side effects. */
import type { OriginImage } from '@quarry/content';
import type { PopularImage, PopularImages } from './api.ts';

/**
 * An image from the origin's list. `perDay` is the only field that comes from host reports, and so the only one that a
 * host could forge.
 */
export interface RequestedImage extends Pick<OriginImage, 'ref' | 'name' | 'imageBytes' | 'isOfUser' | 'owner'> {
  /** Requests per day across all hosts. */
  readonly perDay: number;
  /** Whether a seeder has signed this content as a public image. Hosts can pin only signed images. */
  readonly isSignedAsPublic: boolean;
}

/**
 * Selects the `count` most requested public images that a seeder has signed. Tenant images are reported but never
 * selected, because a tenant can inflate the demand for its own images. Ties are broken by ID, so that repeated runs
 * select the same images.
 */
export function rankPopular(images: readonly RequestedImage[], count: number): PopularImages {
  const ranked = images.filter(({ perDay }) => perDay > 0).sort(byDemand);
  const selected: PopularImage[] = [];
  const unsigned: PopularImage[] = [];
  for (const image of ranked.filter(({ isOfUser }) => !isOfUser)) {
    if (selected.length === count) break;
    if (image.isSignedAsPublic) selected.push(popularOf(image));
    else if (unsigned.length < count) unsigned.push(popularOf(image));
  }
  const ofProjects = ranked.filter(({ isOfUser }) => isOfUser).slice(0, count);
  return { selected, unsigned, ofProjects: ofProjects.map(popularOf) };
}

function byDemand(a: RequestedImage, b: RequestedImage): number {
  if (a.perDay !== b.perDay) return b.perDay - a.perDay;
  return a.ref < b.ref ? -1 : 1;
}

function popularOf({ ref, name, imageBytes, owner, perDay }: RequestedImage): PopularImage {
  return { image: ref, name, imageBytes, project: owner ?? null, perDay };
}
