/** Fair sharing of raw image conversion time and cache space between the operator and the projects. */
import { publicScope } from '@quarry/content';
import type { OriginImage } from '@quarry/content';

/** The fields that identify the owner of an image. */
export type Ownership = Pick<OriginImage, 'isOfUser' | 'owner' | 'dedupScope'>;

/** Key of the project that an image is accounted to. Undefined means the operator. */
export type Project = string | undefined;

/** A community image is in the public dedup scope, but is accounted to the project that owns it. */
export function projectOf({ isOfUser, owner, dedupScope = publicScope }: Ownership): Project {
  if (dedupScope !== publicScope) return dedupScope;
  return isOfUser ? `project:${owner ?? ''}` : undefined;
}

/** The cache space used by a seeded image. */
export interface Holding {
  readonly project: Project;
  readonly imageBytes: number;
  /** Bytes freed by deleting the image's raw image or canceling its conversion. */
  readonly rawImageBytes: number;
}

/** A request for cache space for an image or a raw image. `bytes` is not yet included in the holdings. */
export interface Wanted {
  readonly kind: 'image' | 'rawImage';
  readonly project: Project;
  readonly bytes: number;
}

/**
 * Returns the holdings whose raw images can be evicted for `wanted`, in eviction order: always the largest raw image of
 * the project that uses the most space.
 *
 * A project's raw images are evicted only to make space for the operator, or for a project that would still use less
 * space, so two projects cannot keep evicting each other. As a last resort, a request for an image (not a raw image)
 * evicts its own owner's raw images. That is the only way that the operator's raw images are evicted.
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

/** The base image of a snapshot, while the base image's raw image is being built. */
export interface BaseImage {
  readonly project: Project;
  readonly isPublic: boolean;
  /** False while the conversion has not started yet. */
  readonly isConverting: boolean;
}

/**
 * Whether chunking a snapshot should wait for the raw image of its base image.
 * - Waiting helps only if the base image is public, because only public chunks are shared between images.
 * - A snapshot waits for a tenant's base image only after that conversion has started. Otherwise it would also wait for
 *   the other tenant images in the queue.
 * - An operator's snapshot never waits for a tenant's base image.
 */
export function waitsFor(snapshot: Project, { project, isPublic, isConverting }: BaseImage): boolean {
  if (!isPublic) return false;
  return project === undefined || (snapshot !== undefined && isConverting);
}
