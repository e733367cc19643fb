import { hasNonstandardPartitionTable } from '@quarry/content';
import { openImageFile, type FoundManifest } from '@quarry/download';
import type { GlanceImage } from '@quarry/gateway';
import type { Abortable } from '@quarry/runtime';
import type { PreparerDeps } from './preparer-deps.ts';

const SECTOR_BYTES = 512;

interface UnshelveImages {
  readonly baseImage: Pick<GlanceImage, 'diskFormat'>;
  readonly baseRawImage: FoundManifest;
  readonly snapshotRawImage: FoundManifest;
}

/**
 * Rejects if adding a base image to `_base` could bypass Nova's inspection of its partition table. Whether Nova accepts
 * a nonstandard table depends on its release and settings, so the decision must remain with Nova. Nova inspects the
 * snapshot's base file, but not a file that it only rebases onto.
 *
 * A base image with such a table is therefore added only if the snapshot has one too. If Nova then rejects the snapshot,
 * the file stays in `_base`. Stock Nova also leaves a rejected image there if it has converted it, but never a raw one.
 */
export async function checkPartitionTable(
  deps: PreparerDeps,
  { baseImage, baseRawImage, snapshotRawImage }: UnshelveImages,
  { signal }: Abortable,
): Promise<void> {
  const isNonstandard = async (rawImage: FoundManifest): Promise<boolean> => {
    await using file = openImageFile(deps, rawImage);
    const sector = { from: 0, to: Math.min(SECTOR_BYTES, rawImage.manifest.imageBytes) };
    const blocks = await Array.fromAsync(file.read([sector], { isUrgent: true, signal }));
    return hasNonstandardPartitionTable(Buffer.concat(blocks));
  };
  if (!(await isNonstandard(baseRawImage))) return;
  if (baseImage.diskFormat !== 'raw' && (await isNonstandard(snapshotRawImage))) return;
  throw new Error('Nova must download and inspect the base image itself, because its partition table is nonstandard');
}
