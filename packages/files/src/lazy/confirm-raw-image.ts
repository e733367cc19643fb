/**
 * After the cluster key has changed, an incomplete lazy file is served only if a new seeder signs identical disk
 * content.
 */
import { isDeepStrictEqual } from 'node:util';
import { asImage } from '@quarry/content';
import type { Manifest, PackCache } from '@quarry/content';
import { digestOfContent, openImageFile } from '@quarry/download';
import { ImageError, rangeOf, selectRanges } from '@quarry/image';
import type { Abortable } from '@quarry/runtime';
import type { LazyFilesDeps } from './lazy-deps.ts';
import { LazyError } from './lazy-error.ts';
import { restorePacks } from './lazy-packs.ts';
import type { LazyState } from './lazy-state.ts';

/**
 * Verifies a lazy file against the raw image that the new cluster has signed, and resolves to the state change that
 * lets the file fetch chunks again. The file is named after its manifest, so a new raw image with different packs
 * cannot replace that manifest and is used as a source of chunks instead.
 * @throws LazyError LAZY_UNTRUSTED, LAZY_NO_PEERS; ImageError IMAGE_UNKNOWN_LAYOUT; the errors of
 *   `LazyImages.findSigned`
 */
export async function confirmRawImage(
  deps: LazyFilesDeps,
  state: LazyState,
  options: Abortable,
): Promise<Partial<LazyState>> {
  const { record, manifest } = state.rawImage;
  const image = asImage(record).ref;
  await restorePacks(deps, state, options);
  const signed = await deps.images.findSigned(record, options);
  if (!signed) {
    const message = `the lazy file of image ${image} is signed only by a previous cluster key, so its guests cannot read it`;
    throw new LazyError('LAZY_NO_PEERS', message, { details: { image }, canRetry: true });
  }
  await using file = openImageFile(deps, signed);
  await file.describe(undefined, options);
  if (signed.manifest.id === manifest.id) return { rawImage: signed };
  const [own, expected] = await Promise.all([manifest, signed.manifest].map((one) => diskOf(deps.cache, one, options)));
  if (isDeepStrictEqual(own, expected)) return { base: { ...signed, ranges: [rangeOf(manifest.imageBytes)] } };
  const message = `a previous cluster key signed forged content for image ${image}. Rebuild or delete its instances`;
  throw new LazyError('LAZY_UNTRUSTED', message, { details: { image } });
}

/**
 * Returns a comparable fingerprint of a disk. The digest covers only the chunks, so the ranges are needed to capture
 * the zeros between them.
 */
async function diskOf(cache: PackCache, manifest: Manifest, options: Abortable) {
  const digest = await digestOfContent(cache, manifest, options);
  if (!digest)
    throw new ImageError('IMAGE_UNKNOWN_LAYOUT', `this host has lost the pack descriptors of manifest ${manifest.id}`);
  const { imageBytes, chunker } = manifest;
  return { imageBytes, chunker: chunker.name, digest, ranges: selectRanges(manifest, () => true) };
}
