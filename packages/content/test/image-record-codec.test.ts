import { generateKeyPairSync, sign } from 'node:crypto';
import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { decodeImageRecord, encodeImageRecord, signImageRecord, verifyImageRecord } from '../src/image-record.ts';
import type { ImageRecord } from '../src/image-record.ts';
import type { Signer } from '../src/signature.ts';
import { limits } from '../src/limits.ts';
import { anyRecordFields, bitFlips, damaged, truncations } from './arbitraries.ts';
import { errorCodeOf, unlessRejected } from './hostile.ts';
import { propertyRuns } from '../../../test/setup/property-runs.ts';

function createSigner(): Signer {
  const { privateKey, publicKey } = generateKeyPairSync('ed25519');
  return {
    publicKey: publicKey.export({ format: 'der', type: 'spki' }).subarray(-32),
    sign: async (bytes) => sign(null, bytes, privateKey),
  };
}

const signer = createSigner();
const sample = async (): Promise<ImageRecord> => {
  const [fields] = await fc.sample(anyRecordFields, { numRuns: 1, seed: 1 });
  if (!fields) throw new Error('fast-check generated no sample');
  return await signImageRecord(fields, signer);
};

describe('image record codec', () => {
  test('verifies a signed record after an encode/decode round trip', async () => {
    await fc.assert(
      fc.property(anyRecordFields, async (fields) => {
        const record = await signImageRecord(fields, signer);
        const encoded = encodeImageRecord(record);
        const decoded = decodeImageRecord(encoded);
        expect(decoded).toEqual({ ...record, signature: new Uint8Array(record.signature) });
        verifyImageRecord(decoded);
        expect(encoded.length).toBeLessThanOrEqual(limits.maxImageRecordBytes);
      }),
    );
  });

  test('either rejects corrupted input or decodes it to a record that re-encodes to the same bytes', async () => {
    const good = encodeImageRecord(await sample());
    await fc.assert(
      fc.property(fc.oneof(damaged(fc.constant(good)), fc.uint8Array()), (bytes) => {
        const decoded = unlessRejected(() => decodeImageRecord(bytes));
        if (decoded) expect(Buffer.compare(encodeImageRecord(decoded), bytes)).toBe(0);
      }),
      { numRuns: propertyRuns(500) },
    );
  });

  test('rejects every truncation and bit flip of a record, during decoding or signature verification', async () => {
    const good = encodeImageRecord(await sample());
    for (const bytes of truncations(good))
      expect(errorCodeOf(() => decodeImageRecord(bytes))).toBe('CONTENT_MALFORMED');
    for (const bytes of bitFlips(good)) {
      expect(['CONTENT_MALFORMED', 'CONTENT_TOO_LARGE', 'CONTENT_BAD_SIGNATURE']).toContain(
        errorCodeOf(() => verifyImageRecord(decodeImageRecord(bytes))),
      );
    }
    verifyImageRecord(decodeImageRecord(good));
  });

  test('rejects a record whose publisher was replaced', async () => {
    const record = await sample();
    const other = createSigner();
    expect(errorCodeOf(() => verifyImageRecord({ ...record, publisher: other.publicKey }))).toBe(
      'CONTENT_BAD_SIGNATURE',
    );
  });

  test("rejects a truncated signature, and a signature made without the record's context string", async () => {
    const record = await sample();
    const statement = encodeImageRecord(record).subarray(0, -64);
    expect(errorCodeOf(() => verifyImageRecord({ ...record, signature: record.signature.subarray(1) }))).toBe(
      'CONTENT_BAD_SIGNATURE',
    );
    const signature = await signer.sign(statement);
    expect(errorCodeOf(() => verifyImageRecord({ ...record, signature }))).toBe('CONTENT_BAD_SIGNATURE');
  });

  test('rejects a record that has a trailing byte or exceeds the size limit', async () => {
    const good = encodeImageRecord(await sample());
    expect(errorCodeOf(() => decodeImageRecord(Buffer.concat([good, Buffer.of(0)])))).toBe('CONTENT_MALFORMED');
    expect(errorCodeOf(() => decodeImageRecord(new Uint8Array(limits.maxImageRecordBytes + 1)))).toBe(
      'CONTENT_TOO_LARGE',
    );
  });

  test('throws a TypeError if the signer returns a signature of the wrong size or the image hash is malformed', async () => {
    const [fields] = await fc.sample(anyRecordFields, { numRuns: 1, seed: 1 });
    if (!fields) throw new Error('fast-check generated no sample');
    const broken: Signer = { publicKey: signer.publicKey, sign: async () => new Uint8Array(63) };
    await expect(signImageRecord(fields, broken)).rejects.toThrow(TypeError);
    const badHash = { algorithm: 'sha256', value: 'AB'.repeat(32) } as const;
    await expect(signImageRecord({ ...fields, hash: badHash }, signer)).rejects.toThrow(TypeError);
  });
});
