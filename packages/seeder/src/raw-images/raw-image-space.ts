/** Finds room for conversions and for images. It evicts raw images as `evictedFor` decides. */
import type { PackCache } from '@quarry/content';
import { createSemaphore, formatBytes } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import { SeederError } from '../seeder-error.ts';
import type { NeededSpace } from './convert-raw-image.ts';
import { evictedFor } from './decide-shares.ts';
import type { Holding, Project } from './decide-shares.ts';

export interface RawImageSpaceDeps {
  readonly cache: Pick<PackCache, 'evict'>;
  /** Bytes that the cache can take without evicting anything, while other files take `otherBytes` more of its disk. */
  readonly freeBytes: (otherBytes?: number) => Promise<number>;
  /** Bytes that the images which are being copied into the cache still need. A raw image leaves them this room. */
  readonly arrivingBytes: () => number;
}

/**
 * Frees this many bytes of the cache if it can, at the cost of users' images. It must not wait for the raw image maker.
 */
export type EvictImages = (missingBytes: number) => Promise<void>;

export interface Holder extends Holding {
  /** Deletes the raw image, or ends its conversion. Resolves when the space is free. */
  evict(): Promise<void>;
}

/** A conversion that may take space. */
export interface Reserver {
  readonly project: Project;
  reserved: NeededSpace | undefined;
}

export interface RawImageSpace {
  /**
   * Sets `reserver.reserved`, or clears it and rejects. It evicts the chunks that no image keeps. Only a raw image of
   * the operator evicts kept images.
   * @throws SeederError SEEDER_NO_SPACE; the signal's reason
   */
  reserve(reserver: Reserver, space: NeededSpace, options: Abortable): Promise<void>;
  /** As `RawImageMaker.makeSpace`. */
  makeSpace(imageBytes: number, project: Project): Promise<number>;
}

/** `holders` lists all seeded images, and `reservers` the conversions that wait or run. */
export function createRawImageSpace(
  deps: RawImageSpaceDeps,
  holders: () => readonly Holder[],
  reservers: () => readonly Reserver[],
  evictImages: EvictImages,
): RawImageSpace {
  const reserving = createSemaphore(1);
  const reservations = (): readonly NeededSpace[] => reservers().flatMap(({ reserved }) => reserved ?? []);

  /** The bytes that a conversion has written already count twice, so the result is an upper bound. */
  const missingForRawImage = async (space: NeededSpace): Promise<number> => {
    const all = [space, ...reservations()];
    const freeBytes = await deps.freeBytes(sumOf(all, ({ temporaryBytes }) => temporaryBytes));
    return sumOf(all, ({ cachedBytes }) => cachedBytes) + deps.arrivingBytes() - freeBytes;
  };
  const missingForImage = async (imageBytes: number): Promise<number> => {
    const neededBytes = imageBytes + sumOf(reservations(), ({ cachedBytes }) => cachedBytes);
    const freeBytes = await deps.freeBytes();
    if (freeBytes >= neededBytes) return 0;
    const { keptBytes, protectedBytes } = await deps.cache.evict(Infinity); // evicts nothing
    return neededBytes - freeBytes - (keptBytes - protectedBytes);
  };
  const makeSpace = async (project: Project, space: NeededSpace): Promise<void> => {
    let missingBytes = await missingForRawImage(space);
    if (missingBytes <= 0) return;
    const bytes = space.temporaryBytes + space.cachedBytes;
    const findEvicted = (): readonly Holder[] => evictedFor({ kind: 'rawImage', project, bytes }, holders());
    const evictedBytes = sumOf(findEvicted(), ({ rawImageBytes }) => rawImageBytes);
    const { keptBytes, protectedBytes } = await deps.cache.evict(Infinity); // evicts nothing
    if (missingBytes <= keptBytes - protectedBytes + evictedBytes) {
      await deps.cache.evict(Math.max(0, keptBytes - missingBytes));
      missingBytes = await missingForRawImage(space);
    }
    missingBytes -= evictedBytes;
    // Another conversion of the operator will free its temporary files, which may be enough.
    const isAlone = !reservers().some((other) => other.project === undefined && other.reserved);
    if (missingBytes > 0 && project === undefined && isAlone) await evictImages(missingBytes);
    await evict(findEvicted(), () => missingForRawImage(space));
    if ((await missingForRawImage(space)) <= 0) return;
    const message = `the cache has no room for ${formatBytes(space.temporaryBytes)}. Raise cache.maxBytes, or free disk space`;
    throw new SeederError('SEEDER_NO_SPACE', message);
  };

  return {
    reserve: (reserver, space, options) =>
      reserving.run(async () => {
        reserver.reserved = undefined;
        await makeSpace(reserver.project, space);
        reserver.reserved = space;
      }, options),
    makeSpace: (imageBytes, project) =>
      evict(evictedFor({ kind: 'image', project, bytes: imageBytes }, holders()), () => missingForImage(imageBytes)),
  };
}

/**
 * Evicts raw images until nothing is missing, unless all of them free too little. Resolves to the rest's bytes.
 */
async function evict(holders: readonly Holder[], findMissingBytes: () => Promise<number>): Promise<number> {
  let leftBytes = sumOf(holders, ({ rawImageBytes }) => rawImageBytes);
  for (const holder of holders) {
    const missingBytes = await findMissingBytes();
    if (missingBytes <= 0 || missingBytes > leftBytes) break;
    leftBytes -= holder.rawImageBytes;
    await holder.evict();
  }
  return leftBytes;
}

function sumOf<T>(items: readonly T[], bytesOf: (item: T) => number): number {
  return items.reduce((sum, item) => sum + bytesOf(item), 0);
}
