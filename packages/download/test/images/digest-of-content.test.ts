import { randomBytes } from 'node:crypto';
import { createManifestBuilder, createPackDescriptor, fixed64k, limits, publicScope } from '@quarry/content';
import type { PackDescriptor, PackId } from '@quarry/content';
import { expect, test } from 'vitest';
import { digestOfContent } from '../../src/images/digest-of-content.ts';

/** More chunk digests than fit into one hashing window. */
const digests = randomBytes(140_000 * limits.digestBytes);

function digestInPacksOf(packChunks: number, all: Uint8Array): Promise<Uint8Array | undefined> {
  const descriptors = new Map<PackId, PackDescriptor>();
  const builder = createManifestBuilder({ dedupScope: publicScope, chunker: fixed64k });
  const stepBytes = packChunks * limits.digestBytes;
  for (let at = 0; at < all.length; at += stepBytes) {
    const part = all.subarray(at, at + stepBytes);
    const chunkCount = part.length / limits.digestBytes;
    const lengths = Array.from({ length: chunkCount }, () => limits.fixedChunkBytes);
    const descriptor = createPackDescriptor({ dedupScope: publicScope, digests: part, lengths });
    descriptors.set(descriptor.id, descriptor);
    builder.addChunks(descriptor.id, { firstChunk: 0, chunkCount, length: chunkCount * limits.fixedChunkBytes });
  }
  return digestOfContent({ findPack: async (pack) => descriptors.get(pack) }, builder.build());
}

test('the content digest of a large image is independent of how its chunks are grouped into packs', async () => {
  expect(await digestInPacksOf(3001, digests)).toEqual(await digestInPacksOf(4096, digests));
});

test.each([0, 131_071, 131_072, 139_999])(
  'the content digest of a large image changes when chunk %i changes',
  async (chunk) => {
    const changed = Buffer.from(digests).fill(0, chunk * limits.digestBytes, (chunk + 1) * limits.digestBytes);
    expect(await digestInPacksOf(3001, changed)).not.toEqual(await digestInPacksOf(3001, digests));
  },
);
