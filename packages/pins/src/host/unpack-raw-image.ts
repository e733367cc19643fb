/**
 * A compressed snapshot file contains all the data of its raw image, so a host can unpack it locally instead of
 * fetching that data from a seeder.
 */
import { chunkLength, hasChunk, verifyPiece } from '@quarry/content';
import type { PackDescriptor } from '@quarry/content';
import { openImageFile } from '@quarry/download';
import { createRangeReader, imageRuns, offsetInImage } from '@quarry/image';
import { openClusters } from '@quarry/qcow2';
import type { Abortable } from '@quarry/runtime';
import { missingChunksOf } from './decide-space.ts';
import type { NeededImage } from './describe-pinned.ts';
import type { Pace } from './fill-base.ts';
import { sliceRanges, type FillDeps } from './fill-work.ts';
import { rangesInPacks } from './pin-work.ts';

const DESCRIBED_TOGETHER_BYTES = 256 * 2 ** 20;

/**
 * Extracts the missing private chunks of a raw image from the cached qcow2 file, verifies each against its digest, and
 * caches it.
 * @throws Qcow2Error QCOW2_UNSUPPORTED; ContentError on a digest mismatch; zlib and cache errors
 */
export async function unpackRawImage(
  deps: FillDeps,
  { file, rawImage }: { readonly file: NeededImage; readonly rawImage: NeededImage },
  { pace, signal }: Abortable & { readonly pace: Pace },
): Promise<void> {
  const { cache } = deps;
  const packs = new Set(missingChunksOf(rawImage.needs.chunks, (pack) => cache.present(pack)).keys());
  if (packs.size === 0) return;
  const readRange = createRangeReader(deps, file.found.manifest, { signal });
  const readCluster = await openClusters({
    fileBytes: file.found.manifest.imageBytes,
    read: (offset, length) => pace(length, { signal }).then(() => readRange(offset, length)),
  });
  const unpack = async (descriptor: PackDescriptor, chunk: number, offset: number): Promise<void> => {
    const present = cache.present(descriptor.id);
    if (present && hasChunk(present, chunk)) return;
    const bytes = (await readCluster(offset)).subarray(0, chunkLength(descriptor, chunk));
    const piece = Math.floor(chunk / descriptor.chunksPerPiece);
    const mask = 1 << (chunk % descriptor.chunksPerPiece);
    await cache.writePiece(verifyPiece(descriptor, piece, mask, bytes), { signal });
    await pace(bytes.length, { signal });
  };
  const { manifest } = rawImage.found;
  await using opened = openImageFile(deps, rawImage.found);
  for (const ranges of sliceRanges(rangesInPacks(manifest, packs), DESCRIBED_TOGETHER_BYTES))
    for await (const run of imageRuns(manifest, await opened.describe(ranges, { signal }), ranges)) {
      const { descriptor, first, count } = run;
      for (let chunk = first; descriptor && chunk < first + count; chunk += 1)
        await unpack(descriptor, chunk, offsetInImage(descriptor, run, chunk));
    }
}
