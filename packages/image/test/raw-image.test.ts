import { createHash, randomBytes } from 'node:crypto';
import { dedupScope, rawImageKey, rawImageRef, imageKeyOf, publicScope } from '@quarry/content';
import type { ImageKey } from '@quarry/content';
import { describe, expect, it } from 'vitest';
import { ingestImage } from '../src/index.ts';
import { streamOf } from './support/streams.ts';
import { anyRef, createTestNode } from './support/test-node.ts';

function keyOf(bytes: Uint8Array): ImageKey {
  const value = createHash('sha512').update(bytes).digest('hex');
  return { ref: anyRef, imageBytes: bytes.length, hash: { algorithm: 'sha512', value } };
}

describe('raw image ingest', () => {
  const ref = rawImageRef(anyRef);

  it("signs the original image's size and hash, and always uses fixed 64 KiB chunks", async () => {
    const [rawImageOf, raw] = [keyOf(randomBytes(1000)), randomBytes(200_001)];
    const source = { ref, rawImageOf, dedupScope: publicScope, bytes: streamOf(raw) };
    const { record, manifest } = await ingestImage(createTestNode(), source);
    expect(imageKeyOf(record)).toEqual(rawImageKey(rawImageOf));
    expect(manifest).toMatchObject({ imageBytes: raw.length, hash: undefined, chunker: { name: 'fixed-64k' } });
  });

  it.each([publicScope, dedupScope('project:a')])(
    "reuses the original image's packs for a raw image with identical content (dedup scope: %s)",
    async (owner) => {
      const raw = randomBytes(3 * 65_536);
      raw.writeUInt16BE(0x55aa, 510);
      const [node, rawImageOf] = [createTestNode(), keyOf(raw)];
      const image = await ingestImage(node, { ...rawImageOf, hash: 'sha512', dedupScope: owner, bytes: streamOf(raw) });
      const rawImage = await ingestImage(node, { ref, rawImageOf, dedupScope: owner, bytes: streamOf(raw) });
      expect(rawImage.manifest.packs).toEqual(image.manifest.packs);
      expect(rawImage.manifest.secrets).toEqual(image.manifest.secrets);
    },
  );

  it("refuses to publish a raw image under the original image's reference", async () => {
    const raw = randomBytes(512);
    const source = { ref: anyRef, rawImageOf: keyOf(raw), dedupScope: publicScope, bytes: streamOf(raw) };
    await expect(ingestImage(createTestNode(), source)).rejects.toThrow(TypeError);
  });
});
