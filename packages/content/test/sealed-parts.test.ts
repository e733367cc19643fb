import { generateKeyPairSync, sign } from 'node:crypto';
import { expect, test } from 'vitest';
import { digestOf } from '../src/digest.ts';
import { domain, imageRef } from '../src/ids.ts';
import { imageKeyOf } from '../src/image-key.ts';
import { signImageRecord } from '../src/image-record.ts';
import { createManifestBuilder } from '../src/manifest-builder.ts';
import { fixed64k } from '../src/cutter.ts';
import { createPackDescriptor } from '../src/pack-codec.ts';
import { openParts, sealParts } from '../src/sealed-parts.ts';
import type { ImageParts } from '../src/sealed-parts.ts';

const { privateKey, publicKey } = generateKeyPairSync('ed25519');
const signer = {
  publicKey: new Uint8Array(publicKey.export({ type: 'spki', format: 'der' }).subarray(-32)),
  sign: async (bytes: Uint8Array) => new Uint8Array(sign(null, bytes, privateKey)),
};
const project = domain('project:a');
const nonce = new Uint8Array(12).fill(5);

async function partsOf(name: string): Promise<ImageParts> {
  const digests = digestOf(Buffer.from(name));
  const salt = new Uint8Array(256).fill(1);
  const descriptor = createPackDescriptor({ domain: project, digests, lengths: [65_536], salt });
  const builder = createManifestBuilder({ domain: project, cutter: fixed64k });
  builder.addSecret(descriptor.id, descriptor.secret ?? expect.fail('a private pack has a secret'));
  builder.addChunk(descriptor.id, 0, 65_536);
  const hash = { algorithm: 'sha256' as const, value: Buffer.from(digests).toString('hex') };
  const manifest = builder.build({ hash });
  const { imageBytes, id } = manifest;
  const fields = { ref: imageRef(name), domain: project, imageBytes, hash, manifest: id, publishedAtMs: 1 };
  return { record: await signImageRecord(fields, signer), manifest, descriptors: [descriptor] };
}
const keyOf = (parts: ImageParts) => imageKeyOf(parts.record) ?? expect.fail('the record has a hash');

test('sealed parts open with the key of the image, and with no other', async () => {
  const [parts, other] = [await partsOf('one'), await partsOf('two')];
  const sealed = sealParts(parts, nonce);
  expect(openParts(sealed, keyOf(parts))).toEqual(parts);
  const key = keyOf(parts);
  for (const wrong of [keyOf(other), { ...key, imageBytes: key.imageBytes + 1 }, { ...key, ref: imageRef('x') }])
    expect(() => openParts(sealed, wrong)).toThrow(expect.objectContaining({ code: 'CONTENT_MALFORMED' }));
});

test('nothing of the parts can be read in the sealed bytes', async () => {
  const parts = await partsOf('one');
  const sealed = Buffer.from(sealParts(parts, nonce));
  for (const secret of [Buffer.from('one'), ...parts.manifest.secrets.values()])
    expect(sealed.includes(Buffer.from(secret))).toBe(false);
});

test('sealed parts that were changed or cut off do not open', async () => {
  const parts = await partsOf('one');
  const sealed = sealParts(parts, nonce);
  for (let at = 0; at < sealed.length; at += 7) {
    const changed = Uint8Array.from(sealed);
    changed[at] = (changed[at] ?? 0) ^ 1;
    for (const bytes of [changed, sealed.subarray(0, at)])
      expect(() => openParts(bytes, keyOf(parts))).toThrow(expect.objectContaining({ code: 'CONTENT_MALFORMED' }));
  }
});
