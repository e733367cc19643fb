import { decodeManifest, encodeManifest, fixed64k, rawImageKey, signImageRecord } from '@quarry/content';
import type { ImageKey, Manifest } from '@quarry/content';
import type { AbortOptions } from '@quarry/runtime';
import { nextPublishTime, type IngestDeps } from './ingest-image.ts';

/**
 * Publishes a manifest as the raw image of `image`, without reading or writing any chunks. Any hash in `disk` is
 * removed, because the manifest of a raw image has none.
 */
export async function publishRawImage(
  { catalog, signer, clock }: IngestDeps,
  image: ImageKey,
  disk: Manifest,
  options: AbortOptions,
): Promise<Manifest> {
  if (disk.chunker.name !== fixed64k.name)
    throw new TypeError(`a raw image cannot use the ${disk.chunker.name} chunker`);
  const manifest = decodeManifest(encodeManifest({ ...disk, hash: undefined }));
  const key = rawImageKey(image);
  const publishedAtMs = await nextPublishTime(catalog, key.ref, clock);
  const record = await signImageRecord(
    { ...key, dedupScope: disk.dedupScope, manifest: manifest.id, publishedAtMs },
    signer,
  );
  await catalog.putManifest(manifest, options);
  await catalog.putRecord(record, options);
  return manifest;
}
