import { createCipheriv, createDecipheriv } from 'node:crypto';
import { ByteReader, ByteWriter } from './bytes.ts';
import { ContentError, limits } from './limits.ts';
import { digestOf } from './digest.ts';
import { encodeImageKey } from './image-key.ts';
import type { ImageKey } from './image-key.ts';
import { decodeImageRecord, encodeImageRecord, verifyImageRecord } from './image-record.ts';
import type { ImageRecord } from './image-record.ts';
import { decodeManifest, encodeManifest } from './manifest.ts';
import type { Manifest } from './manifest.ts';
import { decodePackDescriptor, encodePackDescriptor } from './pack-codec.ts';
import type { PackDescriptor } from './pack-descriptor.ts';

/** Everything that a node needs to rebuild a private image from chunks, except the chunks. */
export interface ImageParts {
  readonly record: ImageRecord;
  readonly manifest: Manifest;
  /** The descriptors of the image's private packs. */
  readonly descriptors: readonly PackDescriptor[];
}

const MAGIC = 'QSP1';
const CONTEXT = Buffer.from('quarry sealed parts v1\0', 'latin1');
const CIPHER = 'aes-256-gcm';
/** Bytes of the nonce of AES-GCM (NIST SP 800-38D). */
export const SEAL_NONCE_BYTES = 12;
const TAG_BYTES = 16;

/**
 * Encrypts the parts of an image with a key that is derived from its size and hash. Glance returns these only to
 * callers that may read the image, so other nodes can store the result but cannot read it. The nonce must be random: 12
 * bytes.
 * @throws TypeError if the record states no hash
 */
export function sealParts(parts: ImageParts, nonce: Uint8Array): Uint8Array {
  const { record, manifest, descriptors } = parts;
  if (!record.hash) throw new TypeError('an image without a hash has no key');
  const plain = new ByteWriter();
  plain.sized(encodeImageRecord(record));
  plain.sized(encodeManifest(manifest));
  plain.varint(descriptors.length);
  for (const descriptor of descriptors) plain.sized(encodePackDescriptor(descriptor));
  const cipher = createCipheriv(CIPHER, sealKey({ ...record, hash: record.hash }), nonce);
  const sealed = Buffer.concat([cipher.update(plain.finish()), cipher.final()]);
  return Buffer.concat([Buffer.from(MAGIC, 'latin1'), nonce, cipher.getAuthTag(), sealed]);
}

/**
 * Decrypts the parts and checks that they belong together: a signed record of this image, its manifest and the
 * descriptors in the manifest.
 * @throws ContentError CONTENT_MALFORMED if the bytes are damaged or belong to another image, and the errors of the
 * parts
 */
export function openParts(bytes: Uint8Array, key: ImageKey): ImageParts {
  const head = new ByteReader(bytes, 'sealed image');
  head.magic(MAGIC);
  const nonce = head.view(SEAL_NONCE_BYTES);
  const tag = head.view(TAG_BYTES);
  const reader = new ByteReader(decrypt(head.view(head.remaining), key, nonce, tag), 'sealed image');
  const record = decodeImageRecord(reader.sized('a part', limits.maxImageRecordBytes));
  verifyImageRecord(record);
  const { ref, imageBytes, hash } = record;
  if (ref !== key.ref || imageBytes !== key.imageBytes || hash?.value !== key.hash.value)
    throw reader.malformed('holds the record of another image');
  const manifest = decodeManifest(reader.sized('a part', limits.maxManifestBytes), record.manifest);
  const count = reader.count('descriptors', manifest.packs.length, 1);
  const descriptors: PackDescriptor[] = [];
  for (let i = 0; i < count; i += 1)
    descriptors.push(decodePackDescriptor(reader.sized('a part', limits.maxDescriptorBytes)));
  reader.end();
  if (!descriptors.every(({ id }) => manifest.secrets.has(id)))
    throw reader.malformed('has descriptors of other images');
  return { record, manifest, descriptors };
}

function decrypt(sealed: Uint8Array, key: ImageKey, nonce: Uint8Array, tag: Uint8Array): Uint8Array {
  const decipher = createDecipheriv(CIPHER, sealKey(key), nonce).setAuthTag(tag);
  try {
    return Buffer.concat([decipher.update(sealed), decipher.final()]);
  } catch (cause) {
    throw new ContentError('CONTENT_MALFORMED', 'the backup data is damaged, or belongs to another image', { cause });
  }
}

function sealKey({ ref, imageBytes, hash }: ImageKey): Uint8Array {
  return digestOf(Buffer.concat([CONTEXT, encodeImageKey({ ref, imageBytes, hash })]));
}
