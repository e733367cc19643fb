import { createHash } from 'node:crypto';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { createManifestBuilder, dedupScope, fixed64k, imageRef, signImageRecord } from '@quarry/content';
import type { DedupScope, ImageKey, OriginImage, PackDescriptor, PackId } from '@quarry/content';
import { ingestImage } from '@quarry/image';
import { samplePack } from '../../../content/test/conformance/sample-pack.ts';
import { diskImage } from '../../../image/test/support/any-image.ts';
import { streamOf } from '../../../image/test/support/streams.ts';
import { SeederError } from '../../src/index.ts';
import type { Offer, SignOptions } from '../../src/signing/signing-port.ts';
import type { DiskSeeder, Host, TestSeeder } from '../test-seeder.ts';

export const CHUNK_BYTES = 65_536;
export const RED = dedupScope('project:red');
export const BLUE = dedupScope('project:blue');

/** Signing options that simulate a completely full cache. */
export const FULL: SignOptions = {
  demand: () => 'awaited',
  space: {
    reserve: () => Promise.reject(new SeederError('SEEDER_NO_SPACE', 'the cache is full')),
    shrink() {},
  },
};

/** An image with the metadata that Glance provides. */
export type HashedImage = OriginImage & ImageKey & { readonly dedupScope: DedupScope };
/** The location of a chunk in a pack, or an all-zero chunk. */
export type Place = { readonly pack: PackDescriptor; readonly chunk: number } | 'zeros';

/**
 * Returns the chunks of a disk image. Apart from the first sector, their content differs between chunks and between
 * seeds.
 */
export function diskChunks(length: number, seed: number): Buffer[] {
  const bytes = diskImage(length, seed);
  return Array.from({ length }, (_, i) => bytes.subarray(i * CHUNK_BYTES, (i + 1) * CHUNK_BYTES));
}

/** Returns the metadata of a file in the seeder's origin, with the hash of `bytes`. */
export async function describeFile(
  { origin }: DiskSeeder,
  name: string,
  bytes: Uint8Array,
  whose: DedupScope,
): Promise<HashedImage> {
  const hash = { algorithm: 'sha256', value: createHash('sha256').update(bytes).digest('hex') } as const;
  return { ...(await origin.describe(imageRef(name))), hash, dedupScope: whose };
}

export async function putImage(seeder: DiskSeeder, name: string, bytes: Uint8Array, whose = RED): Promise<HashedImage> {
  await writeFile(join(seeder.directory, name), bytes);
  return await describeFile(seeder, name, bytes, whose);
}

/** Chunks an image on a host, as its gateway would, and returns the resulting offer. */
export async function validOffer(
  host: Host,
  { ref, hash, dedupScope: whose }: Pick<HashedImage, 'ref' | 'hash' | 'dedupScope'>,
  bytes: Uint8Array,
): Promise<Offer> {
  const source = { ref, dedupScope: whose, hash: hash.algorithm, bytes: streamOf(new Uint8Array(bytes)) };
  return { peer: host.peer, record: (await ingestImage(host, source)).record };
}

/** Writes these chunks as a pack into a host's cache, and returns their locations. */
export async function writePack(
  { cache }: Host,
  whose: DedupScope,
  chunks: readonly Uint8Array[],
  { hasData = true } = {},
): Promise<Place[]> {
  const pack = samplePack({ seed: 0, chunkCount: 0, shared: chunks, dedupScope: whose });
  await cache.addPack(pack.descriptor);
  for (const piece of hasData ? pack.pieces() : []) await cache.writePiece(piece);
  return chunks.map((_, chunk) => ({ pack: pack.descriptor, chunk }));
}

/** Creates an offer that claims that the image consists of these chunks. */
export async function forgeOffer(
  host: Host,
  { ref, imageBytes, hash, dedupScope: whose }: HashedImage,
  places: readonly Place[],
): Promise<Offer> {
  const builder = createManifestBuilder({ dedupScope: whose, chunker: fixed64k, hash });
  for (const place of places) {
    if (place === 'zeros') {
      builder.addZeros(CHUNK_BYTES);
      continue;
    }
    builder.addChunk(place.pack.id, place.chunk, CHUNK_BYTES);
    if (place.pack.secret) builder.addSecret(place.pack.id, place.pack.secret);
  }
  const manifest = builder.build();
  await host.catalog.putManifest(manifest);
  const fields = { ref, imageBytes, hash, dedupScope: whose, manifest: manifest.id, publishedAtMs: 0 };
  return { peer: host.peer, record: await signImageRecord(fields, host.signer) };
}

/** Returns the cached packs that no image references. */
export async function strayPacks({ cache, catalog }: Pick<TestSeeder, 'cache' | 'catalog'>): Promise<PackId[]> {
  const packs = new Set(Array.from(cache.inventory(), ({ pack }) => pack));
  for await (const { manifest } of catalog.listRecords())
    for (const pack of (await catalog.findManifest(manifest))?.packs ?? []) packs.delete(pack);
  return [...packs];
}
