/** Caches the chunks of a manifest without requiring an image record or a reader. Used by seeders and for offers. */
import { asImage, chunkNeeds } from '@quarry/content';
import type { ImageRef, Manifest, PackDescriptor, PackId, PackCache, Swarm } from '@quarry/content';
import { dataBytesOf, imageSteps } from '@quarry/image';
import type { VerifiedBlock } from '@quarry/image';
import type { Abortable, Logger } from '@quarry/runtime';
import { mismatchError, gatheredSteps, piecesOf } from './direct/verified-steps.ts';
import { copyLocal } from './file/copy-local.ts';
import { createFileProgress } from './file/file-progress.ts';
import { planFetch } from './file/plan-fetch.ts';
import { missingBytesOf, runFetch, type FetchByteCounts } from './file/run-fetch.ts';
import type { Downloads } from './history/download-port.ts';
import { addPacks } from './resolving/descriptors.ts';

/** A manifest with the descriptors of all its packs. The caller must protect the packs from eviction. */
export interface DescribedManifest {
  readonly manifest: Manifest;
  readonly descriptors: ReadonlyMap<PackId, PackDescriptor>;
}

interface FillDeps {
  readonly cache: PackCache;
  readonly logger: Logger;
}

type FetchOptions = Abortable & Omit<NonNullable<Parameters<Swarm['fetch']>[1]>, 'onProgress' | 'origin' | 'label'>;

/**
 * Caches the missing chunks from other local packs and from other hosts. `onBytes` counts both sources. The transfer is
 * recorded in the download table as a download of `ref`.
 * @throws ContentError CONTENT_MALFORMED; ImageError IMAGE_CHUNKS_ABSENT; cache errors
 */
export async function fillFromSwarm(
  deps: FillDeps & { readonly swarm: Pick<Swarm, 'fetch'>; readonly downloads: Downloads },
  image: DescribedManifest,
  { ref, ...options }: FetchOptions & { readonly ref: ImageRef },
): Promise<void> {
  const descriptorOf = descriptorsOf(image);
  const plan = await planFetch(deps, chunkNeeds(image.manifest, descriptorOf), descriptorOf, options);
  await addPacks(deps, image.descriptors.values(), options);
  const label = asImage({ ref }).ref;
  const start = { image: label, via: 'seed', totalBytes: dataBytesOf(image.manifest), signal: options.signal } as const;
  await deps.downloads.run(start, async (download) => {
    using counted = download.follow(createFileProgress()).begin();
    let copiedBytes = 0;
    const onCounts = (counts: FetchByteCounts): void => {
      counted.update(counts.bytesBySource, missingBytesOf(counts));
      options.onBytes?.(counts.bytesBySource.local - copiedBytes);
      copiedBytes = counts.bytesBySource.local;
    };
    await runFetch(deps, plan, descriptorOf, { ...options, label, onCounts });
  });
}

/**
 * Copies missing chunks from the local packs of another manifest of the same image. Chunks that are not found there
 * remain missing.
 * @throws ContentError CONTENT_MALFORMED; cache errors
 */
export async function fillFromManifest(
  deps: FillDeps,
  image: DescribedManifest,
  source: Manifest,
  { signal }: Abortable,
): Promise<void> {
  const descriptorOf = descriptorsOf(image);
  const needs = chunkNeeds(image.manifest, descriptorOf);
  const reference = deps.cache.reference(source.packs);
  try {
    await addPacks(deps, image.descriptors.values(), { signal });
    const sameImage = new Set(source.packs);
    // Plan one pack at a time to limit memory use, because a plan allocates two objects per chunk.
    for (const need of needs) {
      const plan = await planFetch(deps, new Map([need]), descriptorOf, { signal, sameImage });
      for (const copies of plan.copies)
        await copyLocal(deps, descriptorOf(copies.pack), copies, { signal, onCopied() {} });
    }
  } finally {
    reference.release();
  }
}

/**
 * Verifies every chunk and zero run of the manifest against `blocks`, and caches the missing chunks. `blocks` must
 * yield the entire image in order. A block without bytes is a hole.
 * @throws ImageError IMAGE_ORIGIN_MISMATCH; ContentError CONTENT_MALFORMED; the errors of `blocks` and the cache
 */
export async function fillFromBlocks(
  deps: Pick<FillDeps, 'cache'>,
  image: DescribedManifest,
  blocks: AsyncIterable<VerifiedBlock>,
  { signal }: Abortable,
): Promise<void> {
  const descriptorOf = descriptorsOf(image);
  chunkNeeds(image.manifest, descriptorOf);
  await addPacks(deps, image.descriptors.values(), { signal });
  const range = { from: 0, to: image.manifest.imageBytes };
  const steps = await Array.fromAsync(imageSteps(image.manifest, descriptorOf, range));
  let comparedBytes = 0;
  for await (const { length, parts, bytes } of gatheredSteps(steps, range, () => blocks)) {
    comparedBytes += length;
    if (!bytes) continue;
    const pieces = parts.flatMap((part) => piecesOf(part, bytes));
    await Promise.all(pieces.map((piece) => deps.cache.writePiece(piece, { signal })));
  }
  if (comparedBytes < range.to) throw mismatchError({ offset: comparedBytes });
}

function descriptorsOf({ descriptors }: DescribedManifest): (pack: PackId) => PackDescriptor {
  return (pack) => descriptors.get(pack) as PackDescriptor;
}
