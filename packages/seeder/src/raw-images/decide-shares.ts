/** Decides how the operator and the projects share the time and the space that raw images take. */
import { publicScope } from '@quarry/content';
import type { OriginImage } from '@quarry/content';

/** The fields that name the owner of an image. */
export type Ownership = Pick<OriginImage, 'isOfUser' | 'owner' | 'dedupScope'>;

/** The name of a project's share. Undefined stands for the operator. */
export type Project = string | undefined;

/** A community image is in the public domain, but it counts for its owner. */
export function projectOf({ isOfUser, owner, dedupScope = publicScope }: Ownership): Project {
  if (dedupScope !== publicScope) return dedupScope;
  return isOfUser ? `project:${owner ?? ''}` : undefined;
}

/** The space that a seeded image takes. */
export interface Holding {
  readonly project: Project;
  readonly imageBytes: number;
  /** The bytes that are freed if its raw image is deleted, or if the conversion is ended. */
  readonly rawImageBytes: number;
}

/** An image or a raw image that needs space. `bytes` is not in the holdings yet. */
export interface Wanted {
  readonly kind: 'image' | 'rawImage';
  readonly project: Project;
  readonly bytes: number;
}

/**
 * Returns the holdings whose raw images are evicted for `wanted`, in order: always the largest one of the project that
 * holds the most. A project loses raw images to the operator, and to projects that would still hold less, so two
 * projects never evict each other in turn. Last, raw images are evicted for an image of their own owner. Those of the
 * operator are evicted for nothing else.
 */
export function evictedFor<T extends Holding>(wanted: Wanted, holdings: readonly T[]): readonly T[] {
  const shares = Array.from(
    Map.groupBy(holdings, ({ project }) => project),
    ([project, ofProject]) => ({
      project,
      bytes: ofProject.reduce((sum, { imageBytes, rawImageBytes }) => sum + imageBytes + rawImageBytes, 0),
      rawImages: ofProject
        .filter(({ rawImageBytes }) => rawImageBytes > 0)
        .sort((a, b) => b.rawImageBytes - a.rawImageBytes),
    }),
  );
  const own = shares.find(({ project }) => project === wanted.project);
  const ownBytes = wanted.project === undefined ? 0 : (own?.bytes ?? 0) + wanted.bytes;
  const ranked: { readonly holding: T; readonly usedBytes: number }[] = [];
  for (const share of shares) {
    if (share === own || share.project === undefined) continue;
    let usedBytes = share.bytes;
    for (const holding of share.rawImages) {
      if (usedBytes > ownBytes) ranked.push({ holding, usedBytes });
      usedBytes -= holding.rawImageBytes;
    }
  }
  const ofOthers = ranked.sort((a, b) => b.usedBytes - a.usedBytes).map(({ holding }) => holding);
  return wanted.kind === 'image' ? [...ofOthers, ...(own?.rawImages ?? [])] : ofOthers;
}

/** The image that a snapshot names as its base image, while its raw image is being made. */
export interface BaseImage {
  readonly project: Project;
  readonly isPublic: boolean;
  /** False while it waits for its turn. */
  readonly isConverting: boolean;
}

/**
 * Whether a snapshot waits for the raw image of its base image. Only public chunks are shared between images. In the
 * queue of a project it would also wait for other images of users, and the operator's images wait for no user at all.
 */
export function waitsFor(snapshot: Project, { project, isPublic, isConverting }: BaseImage): boolean {
  if (!isPublic) return false;
  return project === undefined || (snapshot !== undefined && isConverting);
}
