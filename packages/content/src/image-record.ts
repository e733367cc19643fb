import type { Domain, ImageRef, ManifestId } from './ids.ts';
import type { ImageHash } from './image-key.ts';
import { ByteReader, checkEncodedBytes, ByteWriter } from './bytes.ts';
import { ContentError, limits } from './limits.ts';
import { domain as checkedDomain, idBytes, imageRef, manifestIdFrom } from './ids.ts';
import { readImageHash, writeImageHash } from './image-key.ts';
import { readImageBytes } from './manifest.ts';
import { checkKeyBytes, isSignedBy, PUBLIC_KEY_BYTES, SIGNATURE_BYTES } from './signature.ts';

/**
 * A publisher's signed statement: "the image `ref` has this size and hash, and this manifest describes it". The record
 * names the manifest by its BLAKE3 digest, so the signature covers the manifest and its name. Two images with equal
 * content share one manifest and have two records.
 */
export interface ImageRecord {
  readonly ref: ImageRef;
  readonly domain: Domain;
  readonly imageBytes: number;
  readonly hash: ImageHash | undefined;
  readonly manifest: ManifestId;
  /** Unix milliseconds; of two records of one publisher for one ref the later counts. */
  readonly publishedAtMs: number;
  /** Raw Ed25519 public key, 32 bytes: the publisher's node identity. */
  readonly publisher: Uint8Array;
  /** Ed25519 over the record's canonical bytes without this field, after a context string (FORMAT.md). 64 bytes. */
  readonly signature: Uint8Array;
}

/** Signs with a node's identity. The private key stays inside the implementation. */
export interface Signer {
  /** Raw Ed25519 public key, 32 bytes. */
  readonly publicKey: Uint8Array;
  sign(bytes: Uint8Array): Promise<Uint8Array>;
}

const MAGIC = 'QIR1';
/** Stands before the signed bytes, so that no signature made for something else is ever one of a record. */
const CONTEXT = Buffer.from('quarry image record v1\0', 'latin1');

/** The fields of a record that the publisher states. The signature adds the others. */
export type ImageRecordFields = Omit<ImageRecord, 'publisher' | 'signature'>;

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
  const domainText = reader.text();
  const record = {
    ref,
    domain: reader.checked(() => checkedDomain(domainText)),
    imageBytes: readImageBytes(reader),
    hash: readImageHash(reader),
    manifest: manifestIdFrom(reader.view(limits.digestBytes)),
    publishedAtMs: reader.varint(),
    publisher: reader.copy(PUBLIC_KEY_BYTES),
    signature: reader.copy(SIGNATURE_BYTES),
  };
  reader.end();
  return record;
}

export async function signImageRecord(fields: ImageRecordFields, signer: Signer): Promise<ImageRecord> {
  const publisher = new Uint8Array(signer.publicKey);
  const signature = await signer.sign(signedBytes({ ...fields, publisher }));
  checkKeyBytes(publisher, signature);
  return { ...fields, publisher, signature };
}

/**
 * Checks the signature. The caller decides whether to trust the publisher.
 * @throws ContentError CONTENT_BAD_SIGNATURE
 */
export function verifyImageRecord(record: ImageRecord): void {
  if (isSignedBy(record.publisher, signedBytes(record), record.signature)) return;
  const publisher = Buffer.from(record.publisher).toString('hex');
  throw new ContentError(
    'CONTENT_BAD_SIGNATURE',
    `the record of image ${JSON.stringify(record.ref)} is not signed by ${publisher}`,
    {
      details: { ref: record.ref, manifest: record.manifest, publisher },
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
  writer.text(record.domain);
  writer.varint(record.imageBytes);
  writeImageHash(writer, record.hash);
  writer.raw(idBytes(record.manifest));
  writer.varint(record.publishedAtMs);
  writer.raw(record.publisher);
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
