import { imageRef } from '@quarry/content';
import { describe, expect, test } from 'vitest';
import { boundImage, parseMetadata } from '../src/glance/image-metadata.ts';

const ID = '1c6b6b63-6f37-4d4a-9d6e-2f0f8b2f6a10';
const BASE = '9a4d0f8e-0d53-4a86-8d1e-6a1f4a2f9b77';
const REF = imageRef(ID);
const HEX = 'ab'.repeat(64);

function parse(fields: Record<string, unknown>) {
  return parseMetadata(
    JSON.stringify({ id: ID, status: 'queued', visibility: 'private', owner: 'p1', ...fields }),
    REF,
  );
}

describe('parseMetadata', () => {
  test('extracts the base image and instance of a snapshot', () => {
    expect(parse({ base_image_ref: BASE, instance_uuid: 'i-1', size: null, os_hash_algo: null })).toEqual({
      ref: REF,
      dedupScope: 'project:p1',
      baseImage: BASE,
      instance: 'i-1',
      status: 'queued',
      name: ID,
      imageBytes: undefined,
      hash: undefined,
      isSigned: false,
      isOfUser: true,
    });
  });

  test.for([
    [{ visibility: 'public' }, 'public'],
    [{ visibility: 'community' }, 'public'],
    [{ visibility: 'shared' }, 'project:p1'],
    [{ visibility: 'private' }, 'project:p1'],
    [{ visibility: undefined }, 'project:p1'],
    [{ owner: null }, 'project:unowned'],
    [{ owner: '' }, 'project:unowned'],
  ] as const)('maps %o to dedup scope %s', ([fields, dedupScope]) => {
    expect(parse(fields).dedupScope).toBe(dedupScope);
  });

  test.for([
    ['sha512', HEX, { algorithm: 'sha512', value: HEX }],
    ['sha256', HEX.slice(64), { algorithm: 'sha256', value: HEX.slice(64) }],
    ['blake2b', HEX.toUpperCase(), { algorithm: 'blake2b512', value: HEX }],
    ['md5', HEX.slice(96), undefined],
    ['sha512', HEX.slice(1), undefined],
    ['constructor', HEX, undefined],
    [null, null, undefined],
  ] as const)(
    'accepts a hash only if it is supported and well-formed (algorithm %s, value %s)',
    ([os_hash_algo, os_hash_value, hash]) => {
      const metadata = parse({ status: 'active', size: 3, os_hash_algo, os_hash_value });
      expect(metadata.hash).toEqual(hash);
      expect(boundImage(metadata) !== undefined).toBe(hash !== undefined);
    },
  );

  test('ignores a base_image_ref that is not a valid image ID', () => {
    expect(parse({ base_image_ref: '../../etc/passwd' }).baseImage).toBeUndefined();
  });

  test('finds the signature, instance and base image among thousands of user properties', () => {
    const others = Object.fromEntries(Array.from({ length: 2000 }, (_, index) => [`p${index}`, 'short']));
    const metadata = parse({ ...others, img_signature: 'x'.repeat(500), instance_uuid: BASE, base_image_ref: BASE });
    expect(metadata).toMatchObject({ isSigned: true, instance: BASE, baseImage: BASE });
  });

  test.for([
    ['is not JSON', '<html>'],
    ['describes a different image', JSON.stringify({ id: BASE, status: 'active' })],
    ['is null', 'null'],
    ['has no status', JSON.stringify({ id: ID })],
    ['has an owner that is not a project ID', JSON.stringify({ id: ID, status: 'active', owner: 'a/../b' })],
  ] as const)('rejects metadata that %s', ([, text]) => {
    expect(() => parseMetadata(text, REF)).toThrow(expect.objectContaining({ code: 'GATEWAY_BAD_RESPONSE' }));
  });
});
