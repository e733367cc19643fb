/**
 * The work of a seeder for the lazy file of a host: it keeps the raw image, also after the image is deleted. The
 * record goes with the image, so only hosts that have the manifest already can still read the chunks.
 */
import { countChunks, fullChunkSet, isRawImage, isOfImage, limits } from '@quarry/content';
import type { ImageCatalog, PackId, PackCache } from '@quarry/content';
import type { FoundManifest, Trust } from '@quarry/download';
import { isAllPresent, rangeOf, removeUnnamedPacks } from '@quarry/image';
import { refusal } from '../pin-error.ts';
import type { PinNeeds } from './decide-space.ts';
import type { Pin, SavedPin } from './pin-table.ts';
import { findListed } from './pin-work.ts';
import type { PinJob, PinWork } from './pin-work.ts';

export interface LazyDeps {
  readonly cache: PackCache;
  readonly catalog: ImageCatalog;
  readonly trust: Trust;
  /** Signed manifests that are not in the catalog, and into whose packs this seeder has copied its own chunks. */
  readonly restored: () => readonly FoundManifest[];
  /** Whether the catalog may lack records. A pack without a record may then still belong to an image. */
  readonly hasLostRecords: () => boolean;
}

export function createLazyWork(deps: LazyDeps): PinWork {
  const { cache } = deps;
  return {
    async complete(job) {
      // A host may also join after the deletion, because it can have a new identity.
      const packs = findSameRawImage(job.savedPins(), job.pin)?.packs ?? (await findWholeRawImage(deps, job));
      const bytes = bytesOf(cache, packs);
      job.showProgress(() => ({ wantedBytes: bytes, presentBytes: Math.min(bytes, bytesOf(cache, packs)) }));
      await job.reserve(wholePacksOf(cache, packs));
      if (!job.record) return undefined;
      await job.save(packs);
      if (packs.some((pack) => !cache.present(pack))) throw refusal('the image was deleted');
      // The cache may have evicted chunks until the pin was saved, and their packs stay known.
      if (await findListed(deps, job.pin)) await findWholeRawImage(deps, job);
      return undefined;
    },
    async cleanUp({ pin, packs }, others) {
      if (packs.length === 0 || findSameRawImage(others(), pin) || deps.hasLostRecords()) return;
      if (!(await findListed(deps, pin))) await removeUnnamedPacks(deps);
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

/** Only a host that has read the raw image knows its key and the id of its manifest. @throws PinError PIN_REFUSED */
async function findWholeRawImage(
  { cache, catalog, trust, restored }: LazyDeps,
  { pin, record }: PinJob,
): Promise<readonly PackId[]> {
  const found =
    (await findListed({ catalog, trust }, pin)) ?? restored().find(({ manifest }) => manifest.id === pin.manifest);
  const isProven = found && record && isRawImage(record.ref) && isOfImage(found.record)(record);
  if (isProven && isAllPresent(cache, found.manifest, rangeOf(found.manifest.imageBytes))) return found.manifest.packs;
  throw refusal('this seeder does not have the whole raw image');
}

/** A pin keeps whole packs, also the chunks that arrive later. */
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
