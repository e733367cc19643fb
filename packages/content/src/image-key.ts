import { ByteReader, ByteWriter } from './bytes.ts';
import { digestHex } from './digest.ts';
import { imageRef, type ImageRef } from './ids.ts';

/**
 * Identifies an image and its content. Each listing of the origin shows these values, so they open nothing: see
 * `deriveImageSecret`. Nodes refer to a private image by its locator, which reveals nothing to nodes without the key.
 */
export interface ImageKey {
  readonly ref: ImageRef;
  readonly imageBytes: number;
  readonly hash: ImageHash;
}

declare const brand: unique symbol;
/** Identifies a private image to nodes that know its key: 64 lower-case hex digits. Not a secret. */
export type ImageLocator = string & { readonly [brand]: 'ImageLocator' };

const LOCATOR = Buffer.from('quarry image locator v2\0', 'latin1');

/**
 * The canonical bytes: reference, size, hash.
 * @throws TypeError if the hash has the wrong form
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

/** The key of the image in a record; undefined if the record has no hash. */
export function imageKeyOf(image: {
  readonly ref: ImageRef;
  readonly imageBytes: number;
  readonly hash: ImageHash | undefined;
}): ImageKey | undefined {
  const { ref, imageBytes, hash } = image;
  return hash && { ref, imageBytes, hash };
}

/** Glance's os_hash_algo and os_hash_value. The hash and the size identify the content of an image; its id does not. */
export interface ImageHash {
  readonly algorithm: 'sha512' | 'sha256' | 'sha384' | 'blake2b512';
  /** Lower-case hex digits. */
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

/** Reads `os_hash_algo` and `os_hash_value`. Undefined if the algorithm is not supported or the value is invalid. */
export function parseGlanceHash(name: string | undefined, text: string | undefined): ImageHash | undefined {
  // Glance uses the names of Python's hashlib.
  const form = FORMS.find(({ algorithm }) => name === (algorithm === 'blake2b512' ? 'blake2b' : algorithm));
  const value = text?.toLowerCase();
  if (!form || value?.length !== 2 * form.bytes || !/^[0-9a-f]+$/.test(value)) return undefined;
  return { algorithm: form.algorithm, value };
}

/** @throws TypeError for an unknown algorithm, or a value that is not lower-case hex of its length */
export function writeImageHash(writer: ByteWriter, hash: ImageHash | undefined): void {
  if (hash === undefined) return writer.u8(NO_HASH);
  const form = FORMS.find(({ algorithm }) => algorithm === hash.algorithm);
  if (!form || hash.value.length !== 2 * form.bytes || !/^[0-9a-f]*$/.test(hash.value)) {
    throw new TypeError(`not a ${hash.algorithm} in lower-case hex: ${JSON.stringify(hash.value.slice(0, 128))}`);
  }
  writer.u8(form.code);
  writer.raw(Buffer.from(hash.value, 'hex'));
}

export function readImageHash(reader: ByteReader): ImageHash | undefined {
  const code = reader.u8();
  if (code === NO_HASH) return undefined;
  const form = FORMS.find((candidate) => candidate.code === code);
  if (!form) throw reader.malformed(`has the unknown hash algorithm ${code}`);
  return { algorithm: form.algorithm, value: Buffer.from(reader.view(form.bytes)).toString('hex') };
}
