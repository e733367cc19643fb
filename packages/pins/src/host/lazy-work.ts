/**
 * Handles lazy pins on a seeder. A lazy pin retains the raw image behind a host's lazy file even after the image is
 * deleted. Deletion removes the image record, so from then on only hosts that already have the manifest can read the
 * chunks.
 */
import { countChunks, fullChunkSet, isRawImage, isOfImage, limits } from '@quarry/content';
import type { ImageCatalog, PackId, PackCache } from '@quarry/content';
import type { FoundManifest, Trust } from '@quarry/download';
import { isAllPresent, rangeOf, removeOrphanedPacks } from '@quarry/image';
import { refusal } from '../pin-error.ts';
import type { PinNeeds } from './decide-space.ts';
import type { Pin, SavedPin } from './pin-table.ts';
import { findListed } from './pin-work.ts';
import type { PinJob, PinWork } from './pin-work.ts';

export interface LazyDeps {
  readonly cache: PackCache;
  readonly catalog: ImageCatalog;
  readonly trust: Trust;
  /** Signed manifests that are not in the catalog, but whose packs this seeder has filled from its own chunks. */
  readonly restored: () => readonly FoundManifest[];
  /** Whether the catalog may be missing records, in which case an unreferenced pack may still belong to an image. */
  readonly hasLostRecords: () => boolean;
}

export function createLazyWork(deps: LazyDeps): PinWork {
  const { cache } = deps;
  return {
    async complete(job) {
      // Reuse the packs of an existing pin of this raw image, even if the image has been deleted. The requester may be
      // the same host with a new peer ID.
      const packs = findSameRawImage(job.savedPins(), job.pin)?.packs ?? (await findWholeRawImage(deps, job));
      const bytes = bytesOf(cache, packs);
      job.showProgress(() => ({ wantedBytes: bytes, presentBytes: Math.min(bytes, bytesOf(cache, packs)) }));
      await job.reserve(wholePacksOf(cache, packs));
      if (!job.record) return undefined;
      await job.save(packs);
      if (packs.some((pack) => !cache.present(pack))) throw refusal('the image was deleted');
      // Check for missing chunks again. The cache may have evicted some before the pin was saved, and the previous line
      // only detects missing packs.
      if (await findListed(deps, job.pin)) await findWholeRawImage(deps, job);
      return undefined;
    },
    async cleanUp({ pin, packs }, others) {
      if (packs.length === 0 || findSameRawImage(others(), pin) || deps.hasLostRecords()) return;
      if (!(await findListed(deps, pin))) await removeOrphanedPacks(deps);
    },
  };
}

function findSameRawImage(saved: Iterable<SavedPin>, { image, manifest }: Pin): SavedPin | undefined {
  for (const other of saved) {
    const { pin } = other;
    if (pin.owner === 'lazy' && pin.manifest === manifest && pin.image === image) return other;
  }
  return undefined;
}

/**
 * Returns the packs of the raw image if this seeder has cached every chunk. The requester must present the image's key
 * and manifest ID, which prove that it has read the raw image.
 * @throws PinError PIN_REFUSED
 */
async function findWholeRawImage(
  { cache, catalog, trust, restored }: LazyDeps,
  { pin, record }: PinJob,
): Promise<readonly PackId[]> {
  const found =
    (await findListed({ catalog, trust }, pin)) ?? restored().find(({ manifest }) => manifest.id === pin.manifest);
  const isProven = found && record && isRawImage(record.ref) && isOfImage(found.record)(record);
  if (isProven && isAllPresent(cache, found.manifest, rangeOf(found.manifest.imageBytes))) return found.manifest.packs;
  throw refusal('this seeder does not have the complete raw image');
}

/** Counts every chunk of the packs, because a pin retains entire packs, including chunks that arrive later. */
function wholePacksOf(cache: Pick<PackCache, 'present'>, packs: readonly PackId[]): PinNeeds {
  const chunks = packs.flatMap((pack) => {
    const present = cache.present(pack);
    return present ? [[pack, fullChunkSet(present.chunkCount)] as const] : [];
  });
  return {
    chunks: new Map(chunks),
    meanChunkBytes: new Map(packs.map((pack) => [pack, limits.fixedChunkBytes])),
  };
}

function bytesOf(cache: Pick<PackCache, 'present'>, packs: readonly PackId[]): number {
  let chunks = 0;
  for (const pack of packs) {
    const present = cache.present(pack);
    if (present) chunks += countChunks(present);
  }
  return chunks * limits.fixedChunkBytes;
}
