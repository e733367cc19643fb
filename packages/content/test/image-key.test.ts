import { generateKeyPairSync, sign } from 'node:crypto';
import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { imageRef } from '../src/ids.ts';
import { rawImageKey } from '../src/raw-image.ts';
import { encodeImageKey, imageKeyOf, imageLocator } from '../src/image-key.ts';
import type { ImageKey } from '../src/image-key.ts';
import { deriveImageSecret, isImageProof, makeImageProof } from '../src/image-secret.ts';
import type { Signer } from '../src/signature.ts';

const key: ImageKey = {
  ref: imageRef('11111111-2222-3333-4444-555555555555'),
  imageBytes: 1_048_576,
  hash: { algorithm: 'sha512', value: 'ab'.repeat(64) },
};
const keyArb: fc.Arbitrary<ImageKey> = fc.record({
  ref: fc.constantFrom('a', 'b', 'ab', 'Zürich').map(imageRef),
  imageBytes: fc.nat(300),
  hash: fc.oneof(
    fc.constantFrom('00', 'ff').map((byte) => ({ algorithm: 'sha256' as const, value: byte.repeat(32) })),
    fc.constantFrom('00', 'ff').map((byte) => ({ algorithm: 'sha512' as const, value: byte.repeat(64) })),
    fc.constant({ algorithm: 'blake2b512' as const, value: '00'.repeat(64) }),
  ),
});

function newSigner(authority?: Signer): Signer {
  const { privateKey } = generateKeyPairSync('ed25519');
  return { publicKey: new Uint8Array(32), sign: async (bytes) => sign(null, bytes, privateKey), authority };
}
const clusterKey = newSigner();
const secret = await deriveImageSecret(clusterKey, key);

test('only seeders of the same cluster derive the same secret, for both an image and its raw image', async () => {
  expect(await deriveImageSecret(newSigner(clusterKey), rawImageKey(key))).toEqual(secret);
  expect(await deriveImageSecret(newSigner(), key)).not.toEqual(secret);
});

describe('image keys', () => {
  test('derives a distinct locator and secret for each key', async () => {
    await fc.assert(
      fc.property(keyArb, keyArb, async (a, b) => {
        const isSame = Buffer.compare(encodeImageKey(a), encodeImageKey(b)) === 0;
        expect(imageLocator(a) === imageLocator(b)).toBe(isSame);
        const secrets = [await deriveImageSecret(clusterKey, a), await deriveImageSecret(clusterKey, b)] as const;
        expect(Buffer.compare(...secrets) === 0).toBe(isSame);
      }),
    );
  });

  test('changes the locator when any field of the key changes', () => {
    const others: ImageKey[] = [
      { ...key, ref: imageRef('11111111-2222-3333-4444-555555555556') },
      { ...key, imageBytes: key.imageBytes + 1 },
      { ...key, hash: { algorithm: 'sha512', value: `${'ab'.repeat(63)}ac` } },
      { ...key, hash: { algorithm: 'blake2b512', value: key.hash.value } },
    ];
    expect(new Set([key, ...others].map(imageLocator)).size).toBe(5);
  });

  test('rejects a hash that is not lowercase hex, which would give one image two keys', () => {
    const upper = { ...key, hash: { ...key.hash, value: 'AB'.repeat(64) } };
    expect(() => imageLocator(upper)).toThrow(TypeError);
  });

  test('derives a key from a record only if the record has a hash', () => {
    expect(imageKeyOf(key)).toEqual(key);
    expect(imageKeyOf({ ...key, hash: undefined })).toBeUndefined();
  });
});

describe('image proofs', () => {
  const proof = makeImageProof(secret, 'requester', 'server');

  test('accepts a proof only for the same requester, server and image secret', () => {
    expect(isImageProof(proof, secret, 'requester', 'server')).toBe(true);
    expect(isImageProof(proof, secret, 'server', 'requester')).toBe(false);
    expect(isImageProof(proof, secret, 'other', 'server')).toBe(false);
    expect(isImageProof(proof, secret, 'requester', 'other')).toBe(false);
    expect(isImageProof(proof, secret, 'requesters', 'erver')).toBe(false);
    expect(isImageProof(proof, secret.with(0, (secret[0] ?? 0) ^ 1), 'requester', 'server')).toBe(false);
  });

  test('rejects a proof with the wrong length or a flipped bit', () => {
    expect(isImageProof(proof.subarray(1), secret, 'requester', 'server')).toBe(false);
    expect(isImageProof(new Uint8Array(0), secret, 'requester', 'server')).toBe(false);
    for (let bit = 0; bit < 256; bit += 1) {
      const changed = new Uint8Array(proof);
      changed[bit >> 3] = (changed[bit >> 3] ?? 0) ^ (1 << (bit & 7));
      expect(isImageProof(changed, secret, 'requester', 'server')).toBe(false);
    }
  });
});
