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
 * A publisher's signed statement: "the image `ref` has this size and hash, and this manifest describes it". The record
 * names the manifest by its BLAKE3 digest, so the signature covers the manifest and its name. Two images with equal
 * content share one manifest and have two records.
 */
export interface ImageRecord {
  readonly ref: ImageRef;
  readonly dedupScope: DedupScope;
  readonly imageBytes: number;
  readonly hash: ImageHash | undefined;
  readonly manifest: ManifestId;
  /** Only for a private image. A host that has it can read the image. See `deriveImageSecret`. */
  readonly secret?: Uint8Array;
  /** Unix milliseconds; of two records of one publisher for one ref the later counts. */
  readonly publishedAtMs: number;
  /** Raw Ed25519 public key, 32 bytes: the publisher's node identity. */
  readonly publisher: Uint8Array;
  /** The raw Ed25519 key that has signed: the cluster key for a seeder, and else the publisher itself. */
  readonly authority: Uint8Array;
  /** Ed25519 over the record's canonical bytes without this field, after a context string (FORMAT.md). 64 bytes. */
  readonly signature: Uint8Array;
}

const MAGIC = 'QIR2';
/** Stands before the signed bytes, so that no signature made for something else is ever one of a record. */
const CONTEXT = Buffer.from('quarry image record v1\0', 'latin1');

/** The fields of a record that the publisher states. The signature adds the others. */
export type ImageRecordFields = Omit<ImageRecord, 'secret' | 'publisher' | 'authority' | 'signature'>;

export function encodeImageRecord(record: ImageRecord): Uint8Array {
  checkKeyBytes(record.publisher, record.signature);
  const writer = new ByteWriter();
  writer.raw(statementOf(record));
  writer.raw(record.signature);
  return writer.finish();
}

/**
 * Copies the bytes it needs. Does not check the signature: `verifyImageRecord` does.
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
 * Checks the signature. The caller decides whether to trust the authority.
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

/** The bytes of a record before its signature. */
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

/** Selects the records of an image by its size and hash: an id may have been used for another image before. */
export function isOfImage(image: ImageContent): (other: ImageContent) => boolean {
  return ({ imageBytes, hash }) => imageBytes === image.imageBytes && hash?.value === image.hash?.value;
}

/** Whether this host has signed the record, in the cluster to which it belongs now. */
export function isOwnRecord(signer: Signer, { publisher, authority }: ImageRecord): boolean {
  const isPublisher = Buffer.compare(publisher, signer.publicKey) === 0;
  return isPublisher && Buffer.compare(authority, authorityOf(signer).publicKey) === 0;
}
