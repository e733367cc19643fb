import { ByteReader, ByteWriter } from './bytes.ts';
import { digestHex } from './digest.ts';
import { imageRef, type ImageRef } from './ids.ts';

/**
 * Identifies an image and its content. This is not a cryptographic key: the values appear in the origin's image
 * listings, so they grant no access (see `deriveImageSecret`). Nodes refer to a private image by its `ImageLocator`, a
 * digest of these values that reveals nothing to nodes that do not already know them.
 */
export interface ImageKey {
  readonly ref: ImageRef;
  readonly imageBytes: number;
  readonly hash: ImageHash;
}

declare const brand: unique symbol;
/**
 * The digest of an `ImageKey`, as 64 lowercase hex digits. Identifies a private image to nodes that know the key, and
 * is not secret.
 */
export type ImageLocator = string & { readonly [brand]: 'ImageLocator' };

const LOCATOR = Buffer.from('quarry image locator v2\0', 'latin1');

/**
 * Returns the canonical encoding of the key's reference, size and hash.
 * @throws TypeError if the hash is malformed
 */
export function encodeImageKey(key: ImageKey): Uint8Array {
  const writer = new ByteWriter();
  writer.text(key.ref);
  writer.varint(key.imageBytes);
  writeImageHash(writer, key.hash);
  return writer.finish();
}

/** @throws ContentError CONTENT_MALFORMED */
export function decodeImageKey(bytes: Uint8Array): ImageKey {
  const reader = new ByteReader(bytes, 'image key');
  const name = reader.text();
  const imageBytes = reader.varint();
  const hash = readImageHash(reader);
  reader.end();
  if (!hash) throw reader.malformed('has no hash');
  return { ref: reader.checked(() => imageRef(name)), imageBytes, hash };
}

export function imageLocator(key: ImageKey): ImageLocator {
  return digestHex(Buffer.concat([LOCATOR, encodeImageKey(key)])) as ImageLocator;
}

/** Returns the key of the image that a record describes, or undefined if the record has no hash. */
export function imageKeyOf(image: {
  readonly ref: ImageRef;
  readonly imageBytes: number;
  readonly hash: ImageHash | undefined;
}): ImageKey | undefined {
  const { ref, imageBytes, hash } = image;
  return hash && { ref, imageBytes, hash };
}

/** Glance's os_hash_algo and os_hash_value. An image's content is identified by its hash and size, not by its ID. */
export interface ImageHash {
  readonly algorithm: 'sha512' | 'sha256' | 'sha384' | 'blake2b512';
  /** Lowercase hex digits. */
  readonly value: string;
}

interface HashForm {
  readonly algorithm: ImageHash['algorithm'];
  readonly code: number;
  readonly bytes: number;
}

const NO_HASH = 0;
const FORMS: readonly HashForm[] = [
  { algorithm: 'sha512', code: 1, bytes: 64 },
  { algorithm: 'sha256', code: 2, bytes: 32 },
  { algorithm: 'sha384', code: 3, bytes: 48 },
  { algorithm: 'blake2b512', code: 4, bytes: 64 },
];

/**
 * Parses `os_hash_algo` and `os_hash_value`. Returns undefined if the algorithm is unsupported or the value is invalid.
 */
export function parseGlanceHash(name: string | undefined, text: string | undefined): ImageHash | undefined {
  // Glance uses the algorithm names from Python's hashlib.
  const form = FORMS.find(({ algorithm }) => name === (algorithm === 'blake2b512' ? 'blake2b' : algorithm));
  const value = text?.toLowerCase();
  if (!form || value?.length !== 2 * form.bytes || !/^[0-9a-f]+$/.test(value)) return undefined;
  return { algorithm: form.algorithm, value };
}

/** @throws TypeError if the algorithm is unknown, or the value is not lowercase hex of the algorithm's length */
export function writeImageHash(writer: ByteWriter, hash: ImageHash | undefined): void {
  if (hash === undefined) return writer.u8(NO_HASH);
  const form = FORMS.find(({ algorithm }) => algorithm === hash.algorithm);
  if (!form || hash.value.length !== 2 * form.bytes || !/^[0-9a-f]*$/.test(hash.value)) {
    throw new TypeError(
      `not a valid ${hash.algorithm} hash in lowercase hex: ${JSON.stringify(hash.value.slice(0, 128))}`,
    );
  }
  writer.u8(form.code);
  writer.raw(Buffer.from(hash.value, 'hex'));
}

export function readImageHash(reader: ByteReader): ImageHash | undefined {
  const code = reader.u8();
  if (code === NO_HASH) return undefined;
  const form = FORMS.find((candidate) => candidate.code === code);
  if (!form) throw reader.malformed(`uses unknown hash algorithm ${code}`);
  return { algorithm: form.algorithm, value: Buffer.from(reader.view(form.bytes)).toString('hex') };
}
