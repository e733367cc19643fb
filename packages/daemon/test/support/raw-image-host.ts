import { createHash } from 'node:crypto';
import { dedupScope, rawImageRef, imageRef } from '@quarry/content';
import type { ImageCatalog, ImageKey, PackCache, Signer } from '@quarry/content';
import { ingestImage } from '@quarry/image';
import type { IngestResult } from '@quarry/image';
import { createSeededRandom, silentLogger } from '@quarry/runtime';
import type { Clock } from '@quarry/runtime';

interface RawImageHost {
  readonly cache: PackCache;
  readonly catalog: ImageCatalog;
  readonly signer: Signer;
  readonly clock: Clock;
}

export const RAW_IMAGE_CHUNKS = 4;
const bytesOf = (seed: number, length: number): Uint8Array => createSeededRandom(seed).bytes(length);

/** Returns the key of the nth image, which is much smaller than its raw image, as if it were compressed. */
export function sourceKey(n: number): ImageKey {
  const value = createHash('sha256').update(bytesOf(n, 1000)).digest('hex');
  const ref = imageRef(`00000000-0000-4000-8000-${String(n).padStart(12, '0')}`);
  return { ref, imageBytes: 1000, hash: { algorithm: 'sha256', value } };
}

export const rawBytes = (n: number): Uint8Array => bytesOf(1000 + n, RAW_IMAGE_CHUNKS * 65_536);

/** Publishes the nth private image or its raw image. */
export function publish(host: RawImageHost, n: number, what: 'image' | 'rawImage'): Promise<IngestResult> {
  const key = sourceKey(n);
  async function* bytes() {
    yield what === 'rawImage' ? rawBytes(n) : bytesOf(n, 1000);
  }
  const source =
    what === 'rawImage' ? { ref: rawImageRef(key.ref), rawImageOf: key } : { ref: key.ref, expectedHash: key.hash };
  return ingestImage(
    { ...host, logger: silentLogger },
    { ...source, dedupScope: dedupScope('project:a'), bytes: bytes() },
  );
}
