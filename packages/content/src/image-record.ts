import type { DedupScope, ImageRef, ManifestId } from './ids.ts';
import type { ImageHash } from './image-key.ts';
import { ByteReader, checkEncodedBytes, ByteWriter } from './bytes.ts';
import { ContentError, limits } from './limits.ts';
import { dedupScope as checkedScope, idBytes, imageRef, manifestIdFrom, publicScope } from './ids.ts';
import { readImageHash, writeImageHash } from './image-key.ts';
import { deriveImageSecret } from './image-secret.ts';
import { readImageBytes } from './manifest.ts';
import { authorityOf, checkKeyBytes, isSignedBy, PUBLIC_KEY_BYTES, SIGNATURE_BYTES } from './signature.ts';
import type { Signer } from './signature.ts';

/**
 * A publisher's signed statement that the image `ref` has a given size, hash and manifest. The record refers to the
 * manifest by its BLAKE3 digest, so the signature covers both the manifest's content and the image name. Two images
 * with identical content share one manifest, but each has its own record.
 */
export interface ImageRecord {
  readonly ref: ImageRef;
  readonly dedupScope: DedupScope;
  readonly imageBytes: number;
  readonly hash: ImageHash | undefined;
  readonly manifest: ManifestId;
  /** Set only for a private image. Any host that knows this secret can read the image. See `deriveImageSecret`. */
  readonly secret?: Uint8Array;
  /** Unix time in milliseconds. If a publisher has several records for the same ref, the latest one wins. */
  readonly publishedAtMs: number;
  /** The publisher's node identity, as a raw 32-byte Ed25519 public key. */
  readonly publisher: Uint8Array;
  /**
   * The raw Ed25519 public key that signed the record: the cluster key if the publisher is a seeder, and otherwise the
   * publisher's own key.
   */
  readonly authority: Uint8Array;
  /**
   * The 64-byte Ed25519 signature over a context string followed by the canonical encoding of the other fields
   * (FORMAT.md).
   */
  readonly signature: Uint8Array;
}

const MAGIC = 'QIR2';
/** Domain separation prefix, so that a signature created for another purpose is never valid for a record. */
const CONTEXT = Buffer.from('quarry image record v1\0', 'latin1');

/** The record fields that the publisher supplies. `signImageRecord` adds the rest. */
export type ImageRecordFields = Omit<ImageRecord, 'secret' | 'publisher' | 'authority' | 'signature'>;

export function encodeImageRecord(record: ImageRecord): Uint8Array {
  checkKeyBytes(record.publisher, record.signature);
  const writer = new ByteWriter();
  writer.raw(statementOf(record));
  writer.raw(record.signature);
  return writer.finish();
}

/**
 * Decodes a record without retaining `bytes`. Does not check the signature: use `verifyImageRecord` for that.
 * @throws ContentError CONTENT_TOO_LARGE, CONTENT_MALFORMED
 */
export function decodeImageRecord(bytes: Uint8Array): ImageRecord {
  checkEncodedBytes('image record', bytes, limits.maxImageRecordBytes);
  const reader = new ByteReader(bytes, 'image record');
  reader.magic(MAGIC);
  const name = reader.text();
  const ref = reader.checked(() => imageRef(name));
  const scopeText = reader.text();
  const record = {
    ref,
    dedupScope: reader.checked(() => checkedScope(scopeText)),
    imageBytes: readImageBytes(reader),
    hash: readImageHash(reader),
    manifest: manifestIdFrom(reader.view(limits.digestBytes)),
    ...(scopeText !== publicScope && { secret: reader.copy(limits.digestBytes) }),
    publishedAtMs: reader.varint(),
    publisher: reader.copy(PUBLIC_KEY_BYTES),
    authority: reader.copy(PUBLIC_KEY_BYTES),
    signature: reader.copy(SIGNATURE_BYTES),
  };
  reader.end();
  return record;
}

export async function signImageRecord(fields: ImageRecordFields, signer: Signer): Promise<ImageRecord> {
  const { ref, dedupScope, imageBytes, hash, manifest, publishedAtMs } = fields;
  const statement = {
    ref,
    dedupScope,
    imageBytes,
    hash,
    manifest,
    publishedAtMs,
    ...(dedupScope !== publicScope && { secret: await deriveImageSecret(signer, fields) }),
    publisher: new Uint8Array(signer.publicKey),
    authority: new Uint8Array(authorityOf(signer).publicKey),
  };
  const signature = await authorityOf(signer).sign(signedBytes(statement));
  checkKeyBytes(statement.publisher, signature);
  return { ...statement, signature };
}

/**
 * Verifies the record's signature. The caller must decide whether to trust the signing key in `authority`.
 * @throws ContentError CONTENT_BAD_SIGNATURE
 */
export function verifyImageRecord(record: ImageRecord): void {
  if (isSignedBy(record.authority, signedBytes(record), record.signature)) return;
  const authority = Buffer.from(record.authority).toString('hex');
  throw new ContentError(
    'CONTENT_BAD_SIGNATURE',
    `the record of image ${JSON.stringify(record.ref)} is not signed by ${authority}`,
    {
      details: { ref: record.ref, manifest: record.manifest, authority },
    },
  );
}

function signedBytes(record: Omit<ImageRecord, 'signature'>): Uint8Array {
  return Buffer.concat([CONTEXT, statementOf(record)]);
}

/** Encodes all fields of a record except the signature. */
function statementOf(record: Omit<ImageRecord, 'signature'>): Uint8Array {
  const writer = new ByteWriter();
  writer.magic(MAGIC);
  writer.text(record.ref);
  writer.text(record.dedupScope);
  writer.varint(record.imageBytes);
  writeImageHash(writer, record.hash);
  writer.raw(idBytes(record.manifest));
  if (record.dedupScope !== publicScope) writer.raw(record.secret ?? new Uint8Array(limits.digestBytes));
  writer.varint(record.publishedAtMs);
  writer.raw(record.publisher);
  writer.raw(record.authority);
  return writer.finish();
}

interface ImageContent {
  readonly imageBytes: number | undefined;
  readonly hash?: ImageHash | undefined;
}

/**
 * Returns a predicate that matches an image's records by size and hash, because the same ID may previously have
 * belonged to a different image.
 */
export function isOfImage(image: ImageContent): (other: ImageContent) => boolean {
  return ({ imageBytes, hash }) => imageBytes === image.imageBytes && hash?.value === image.hash?.value;
}

/** Whether this host published the record while it was a member of its current cluster. */
export function isOwnRecord(signer: Signer, { publisher, authority }: ImageRecord): boolean {
  const isPublisher = Buffer.compare(publisher, signer.publicKey) === 0;
  return isPublisher && Buffer.compare(authority, authorityOf(signer).publicKey) === 0;
}
