/** Finds cache space for conversions and for images, evicting raw images in the order chosen by `evictedFor`. */
import type { PackCache } from '@quarry/content';
import { createSemaphore, formatBytes, sumBy } from '@quarry/runtime';
import type { Abortable } from '@quarry/runtime';
import { SeederError } from '../seeder-error.ts';
import type { NeededSpace } from './convert-raw-image.ts';
import { evictedFor } from './decide-shares.ts';
import type { Holding, Project } from './decide-shares.ts';

export interface RawImageSpaceDeps {
  readonly cache: Pick<PackCache, 'evict'>;
  /**
   * Bytes that the cache can accept without eviction, assuming that other files use an additional `otherBytes` of its
   * disk.
   */
  readonly freeBytes: (otherBytes?: number) => Promise<number>;
  /** Bytes still needed by images that are being read into the cache. Raw images leave this space free. */
  readonly arrivingBytes: () => number;
}

/** Tries to free this many bytes of the cache by evicting tenant images. Must not wait for the raw image builder. */
export type EvictImages = (missingBytes: number) => Promise<void>;

export interface Holder extends Holding {
  /** Deletes the raw image or cancels its conversion. Resolves once the space has been freed. */
  evict(): Promise<void>;
}

/** A conversion that can reserve space. */
export interface Reserver {
  readonly project: Project;
  reserved: NeededSpace | undefined;
}

export interface RawImageSpace {
  /**
   * Reserves `space` and stores it in `reserver.reserved`, or clears that field and rejects. Evicts chunks that no
   * image retains. Retained images are evicted only for an operator's raw image.
   * @throws SeederError SEEDER_NO_SPACE; the signal's reason
   */
  reserve(reserver: Reserver, space: NeededSpace, options: Abortable): Promise<void>;
  /** See `RawImageBuilder.makeSpace`. */
  makeSpace(imageBytes: number, project: Project): Promise<number>;
}

/** `holders` lists all seeded images, and `reservers` lists the queued and running conversions. */
export function createRawImageSpace(
  deps: RawImageSpaceDeps,
  holders: () => readonly Holder[],
  reservers: () => readonly Reserver[],
  evictImages: EvictImages,
): RawImageSpace {
  const reserving = createSemaphore(1);
  const reservations = (): readonly NeededSpace[] => reservers().flatMap(({ reserved }) => reserved ?? []);

  /**
   * Returns how many more bytes must be freed for a conversion. This is an upper bound, because bytes that running
   * conversions have already written are counted twice.
   */
  const missingForRawImage = async (space: NeededSpace): Promise<number> => {
    const all = [space, ...reservations()];
    const freeBytes = await deps.freeBytes(sumBy(all, ({ temporaryBytes }) => temporaryBytes));
    return sumBy(all, ({ cachedBytes }) => cachedBytes) + deps.arrivingBytes() - freeBytes;
  };
  const missingForImage = async (imageBytes: number): Promise<number> => {
    const neededBytes = imageBytes + sumBy(reservations(), ({ cachedBytes }) => cachedBytes);
    const freeBytes = await deps.freeBytes();
    if (freeBytes >= neededBytes) return 0;
    const { keptBytes, protectedBytes } = await deps.cache.evict(Infinity); // evicts nothing, only reports usage
    return neededBytes - freeBytes - (keptBytes - protectedBytes);
  };
  const makeSpace = async (project: Project, space: NeededSpace): Promise<void> => {
    let missingBytes = await missingForRawImage(space);
    if (missingBytes <= 0) return;
    const bytes = space.temporaryBytes + space.cachedBytes;
    const findEvicted = (): readonly Holder[] => evictedFor({ kind: 'rawImage', project, bytes }, holders());
    const evictedBytes = sumBy(findEvicted(), ({ rawImageBytes }) => rawImageBytes);
    const { keptBytes, protectedBytes } = await deps.cache.evict(Infinity); // evicts nothing, only reports usage
    if (missingBytes <= keptBytes - protectedBytes + evictedBytes) {
      await deps.cache.evict(Math.max(0, keptBytes - missingBytes));
      missingBytes = await missingForRawImage(space);
    }
    missingBytes -= evictedBytes;
    // Do not evict images while another operator conversion is running, because releasing its temporary files may free
    // enough space.
    const isOnlyOperatorConversion = !reservers().some((other) => other.project === undefined && other.reserved);
    if (missingBytes > 0 && project === undefined && isOnlyOperatorConversion) await evictImages(missingBytes);
    await evict(findEvicted(), () => missingForRawImage(space));
    if ((await missingForRawImage(space)) <= 0) return;
    const message = `not enough cache space for ${formatBytes(space.temporaryBytes)}. Raise cache.maxBytes, or free disk space`;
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
 * Evicts raw images until enough space is free, unless evicting all of them would not be enough. Resolves to the total
 * size of the remaining raw images.
 */
async function evict(holders: readonly Holder[], findMissingBytes: () => Promise<number>): Promise<number> {
  let leftBytes = sumBy(holders, ({ rawImageBytes }) => rawImageBytes);
  for (const holder of holders) {
    const missingBytes = await findMissingBytes();
    if (missingBytes <= 0 || missingBytes > leftBytes) break;
    leftBytes -= holder.rawImageBytes;
    await holder.evict();
  }
  return leftBytes;
}
