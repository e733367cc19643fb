/**
 * The version of a public image is its ETag. It depends on the bytes and not on the packs, so that a client can resume
 * a download from a seeder that has another manifest of the image.
 */
import { createHash } from 'node:crypto';
import { digestHex, limits } from '@quarry/content';
import type { ImageCatalog, ImageRecord, Manifest, ManifestId, PackStore } from '@quarry/content';
import { createDescriptorCache, imageSteps } from '@quarry/image';
import { setRecent, type Abortable } from '@quarry/runtime';

/**
 * Resolves to 64 hexadecimal digits, or to undefined if this seeder has just deleted the image.
 * @throws the errors of the store; the signal's reason
 */
export type VersionOf = (record: ImageRecord, abortOptions: Abortable) => Promise<string | undefined>;

interface ContentVersionsDeps {
  readonly store: Pick<PackStore, 'findPack'>;
  readonly catalog: Pick<ImageCatalog, 'findManifest'>;
}

/** Maximum number of cached versions. Others are calculated again. */
const MAX_REMEMBERED = 65_536;

export function createContentVersions(deps: ContentVersionsDeps): VersionOf {
  const versions = new Map<ManifestId, string>();
  return async ({ ref, imageBytes, hash, manifest: id }, { signal }) => {
    // The hash may be MD5, for which a user can make two images with the same value.
    if (hash) return digestHex(Buffer.from(`${imageBytes} ${hash.value} ${ref}`));
    const manifest = versions.has(id) ? undefined : await deps.catalog.findManifest(id, { signal });
    if (manifest) setRecent(versions, id, await digestOfChunks(deps, manifest, { signal }), MAX_REMEMBERED);
    return versions.get(id);
  };
}

/** A digest of the digests of the chunks in their order, and of the positions of the zeros. */
async function digestOfChunks(deps: ContentVersionsDeps, manifest: Manifest, { signal }: Abortable): Promise<string> {
  const { digestBytes } = limits;
  const chunks = createHash('sha256');
  const zeros = createHash('sha256');
  for await (const step of imageSteps(manifest, createDescriptorCache(deps, manifest, { signal }))) {
    if (step.parts.length === 0) zeros.update(`${step.offset}+${step.length} `);
    for (const { descriptor, firstChunk, count } of step.parts)
      chunks.update(descriptor.digests.subarray(firstChunk * digestBytes, (firstChunk + count) * digestBytes));
  }
  return digestHex(Buffer.concat([chunks.digest(), zeros.digest()]));
}
