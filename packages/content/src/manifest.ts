import { ByteReader, checkEncodedBytes, ByteWriter } from './bytes.ts';
import { ContentError, limits } from './limits.ts';
import { cdc64k, fixed64k, isFixed } from './chunker.ts';
import type { ChunkerSpec } from './chunker.ts';
import { digestOf } from './digest.ts';
import { extentProblem, ZEROS } from './extents.ts';
import { dedupScope as checkedScope, idBytes, imageRef, manifestIdFrom, packIdFrom, publicScope } from './ids.ts';
import type { ManifestId, PackId, DedupScope } from './ids.ts';
import { readImageHash, writeImageHash } from './image-key.ts';
import { packLocator } from './pack-secret.ts';
import type { ImageHash, ImageKey } from './image-key.ts';

// Each encoded extent starts with a tag. For a run of zeros, the tag is followed by the length. For chunks, it is
// followed by the distance from the last chunk used in that pack, the chunk count minus one and, unless chunks have a
// fixed size, the length. Most extents take 3 bytes (FORMAT.md).
const MAGIC = 'QMF1';
/** Magic number of a manifest that lists at least one private pack by its secret. */
const PRIVATE_MAGIC = 'QMF3';
/** Magic number of a manifest that borrows at least one pack from a private base image. */
const BORROWING_MAGIC = 'QMF4';
const KIND_ID = 0;
const KIND_SECRET = 1;
const KIND_BORROWED = 2;
const TAG_ZEROS = 0;
const TAG_NEXT_PACK = 1;
const TAG_FIRST_KNOWN_PACK = 2;
const MIN_EXTENT_BYTES = 2;

const CHUNKERS: readonly { readonly code: number; readonly spec: ChunkerSpec }[] = [
  { code: 1, spec: fixed64k },
  { code: 2, spec: cdc64k },
];

/**
 * Returns the canonical encoding, whose BLAKE3 digest is the manifest's ID. Expects a manifest produced by the builder
 * or the decoder.
 */
export function encodeManifest(manifest: Omit<Manifest, 'id'>): Uint8Array {
  const { chunker, extents, packs, secrets, imageBytes, privateBase } = manifest;
  const writer = new ByteWriter(256 + packs.length * (limits.digestBytes + 1) + extents.count * 4);
  writer.magic(magicOf(manifest));
  writer.text(manifest.dedupScope);
  writeChunker(writer, chunker);
  writer.varint(imageBytes);
  writeImageHash(writer, manifest.hash);
  if (privateBase) writeBaseKey(writer, privateBase.key);
  writer.varint(packs.length);
  for (const pack of packs) {
    const secret = secrets.get(pack);
    const secretKind = privateBase?.packs.has(pack) ? KIND_BORROWED : KIND_SECRET;
    if (secrets.size > 0) writer.u8(secret ? secretKind : KIND_ID);
    writer.raw(secret ?? idBytes(pack));
  }
  writer.varint(extents.count);
  const unit = isFixed(chunker) ? chunker.maxBytes : 1;
  const nextChunks = new Uint16Array(packs.length);
  let usedPacks = 0;
  for (let i = 0; i < extents.count; i += 1) {
    const pack = extents.packs[i] ?? ZEROS;
    const length = (extents.offsets[i + 1] ?? 0) - (extents.offsets[i] ?? 0);
    if (pack === ZEROS) {
      writer.u8(TAG_ZEROS);
      writer.varint(Math.ceil(length / unit));
      continue;
    }
    writer.varint(pack === usedPacks ? TAG_NEXT_PACK : TAG_FIRST_KNOWN_PACK + pack);
    if (pack === usedPacks) usedPacks += 1;
    const firstChunk = extents.firstChunks[i] ?? 0;
    const chunkCount = extents.chunkCounts[i] ?? 0;
    writer.varint(zigzag(firstChunk - (nextChunks[pack] ?? 0)));
    writer.varint(chunkCount - 1);
    if (unit === 1) writer.varint(length);
    nextChunks[pack] = firstChunk + chunkCount;
  }
  return writer.finish();
}

/**
 * Decodes and validates a manifest, allocating at most 10 times the size of `bytes`.
 * @throws ContentError CONTENT_DIGEST_MISMATCH if the bytes do not match `expectedId`, CONTENT_TOO_LARGE,
 *   CONTENT_MALFORMED
 */
export function decodeManifest(bytes: Uint8Array, expectedId?: ManifestId): Manifest {
  checkEncodedBytes('manifest', bytes, limits.maxManifestBytes);
  const id = manifestIdFrom(digestOf(bytes));
  if (expectedId !== undefined && id !== expectedId) {
    throw new ContentError('CONTENT_DIGEST_MISMATCH', `expected manifest ${expectedId}, but the data hashes to ${id}`, {
      details: { expected: expectedId, actual: id },
    });
  }
  const reader = new ByteReader(bytes, 'manifest');
  const found = Buffer.from(bytes.subarray(0, MAGIC.length)).toString('latin1');
  const isPrivate = found === PRIVATE_MAGIC || found === BORROWING_MAGIC;
  reader.magic(isPrivate ? found : MAGIC);
  const text = reader.text();
  const dedupScope = reader.checked(() => checkedScope(text));
  if (isPrivate && dedupScope === publicScope) throw reader.malformed('is public but lists private packs');
  const chunker = readChunker(reader);
  const imageBytes = readImageBytes(reader);
  const hash = readImageHash(reader);
  const baseKey = found === BORROWING_MAGIC ? readBaseKey(reader) : undefined;
  const { packs, secrets, borrowed } = readPacks(reader, isPrivate);
  if (baseKey && borrowed.size === 0) throw reader.malformed('specifies a base image but borrows no pack from it');
  if (!baseKey && borrowed.size > 0) throw reader.malformed('borrows packs but specifies no base image');
  const extents = readExtents(reader, { chunker, imageBytes, packCount: packs.length });
  reader.end();
  const manifest = { id, imageBytes, dedupScope, chunker, hash, packs, secrets, extents };
  return baseKey ? { ...manifest, privateBase: { key: baseKey, packs: borrowed } } : manifest;
}

/** Returns the private packs that belong to the image itself, which excludes those borrowed from its base image. */
export function ownPacksOf({ secrets, privateBase }: Manifest): PackId[] {
  return [...secrets.keys()].filter((pack) => !privateBase?.packs.has(pack));
}

/** Returns the packs that other images can also use: the public ones, and those borrowed from a private base image. */
export function sharedPacksOf({ packs, secrets, privateBase }: Manifest): PackId[] {
  return packs.filter((pack) => !secrets.has(pack) || privateBase?.packs.has(pack));
}

function magicOf({ secrets, privateBase }: Omit<Manifest, 'id'>): string {
  if (privateBase) return BORROWING_MAGIC;
  return secrets.size > 0 ? PRIVATE_MAGIC : MAGIC;
}

function writeBaseKey(writer: ByteWriter, key: PrivateBaseKey): void {
  writer.text(key.ref);
  writer.text(key.dedupScope);
  writer.varint(key.imageBytes);
  writeImageHash(writer, key.hash);
  writer.raw(key.secret);
}

function readBaseKey(reader: ByteReader): PrivateBaseKey {
  const refText = reader.text();
  const ref = reader.checked(() => imageRef(refText));
  const scopeText = reader.text();
  const dedupScope = reader.checked(() => checkedScope(scopeText));
  if (dedupScope === publicScope) throw reader.malformed('borrows packs from a public image');
  const imageBytes = readImageBytes(reader);
  const hash = readImageHash(reader);
  if (!hash) throw reader.malformed('specifies a base image without a hash');
  return { ref, dedupScope, imageBytes, hash, secret: reader.copy(limits.digestBytes) };
}

export function readImageBytes(reader: ByteReader): number {
  const imageBytes = reader.varint();
  if (imageBytes <= limits.maxImageBytes) return imageBytes;
  throw new ContentError(
    'CONTENT_TOO_LARGE',
    `${reader.what} describes an image of ${imageBytes} bytes, but at most ${limits.maxImageBytes} are allowed`,
    {
      details: { what: reader.what, declared: imageBytes, limit: limits.maxImageBytes },
    },
  );
}

function writeChunker(writer: ByteWriter, chunker: ChunkerSpec): void {
  const known = CHUNKERS.find(({ spec }) => isSameChunker(spec, chunker));
  if (!known) throw new TypeError(`the manifest format does not support this chunker: ${JSON.stringify(chunker)}`);
  writer.u8(known.code);
  writer.varint(chunker.minBytes);
  writer.varint(chunker.meanBytes);
  writer.varint(chunker.maxBytes);
}

function readChunker(reader: ByteReader): ChunkerSpec {
  const code = reader.u8();
  const known = CHUNKERS.find((candidate) => candidate.code === code);
  if (!known) throw reader.malformed(`uses unknown chunker ${code}`);
  const spec = {
    name: known.spec.name,
    minBytes: reader.varint(),
    meanBytes: reader.varint(),
    maxBytes: reader.varint(),
  };
  if (!isSameChunker(spec, known.spec))
    throw reader.malformed(`uses ${spec.name} parameters that this version does not support`);
  return known.spec;
}

function isSameChunker(a: ChunkerSpec, b: ChunkerSpec): boolean {
  return a.name === b.name && a.minBytes === b.minBytes && a.meanBytes === b.meanBytes && a.maxBytes === b.maxBytes;
}

function readPacks(reader: ByteReader, isPrivate: boolean) {
  const count = reader.count('packs', limits.maxManifestPacks, limits.digestBytes + Number(isPrivate));
  const packs: PackId[] = [];
  const secrets = new Map<PackId, Uint8Array>();
  const borrowed = new Set<PackId>();
  for (let i = 0; i < count; i += 1) {
    const kind = isPrivate ? reader.u8() : KIND_ID;
    if (kind > KIND_BORROWED) throw reader.malformed(`contains a pack entry of unknown kind ${kind}`);
    const name = reader.view(limits.digestBytes);
    const pack = kind === KIND_ID ? packIdFrom(name) : packLocator(name);
    packs.push(pack);
    if (kind !== KIND_ID) secrets.set(pack, new Uint8Array(name));
    if (kind === KIND_BORROWED) borrowed.add(pack);
  }
  if (new Set(packs).size !== count) throw reader.malformed('lists the same pack twice');
  if (isPrivate && secrets.size === 0) throw reader.malformed('uses the format for private packs but lists none');
  return { packs, secrets, borrowed };
}

function readExtents(
  reader: ByteReader,
  image: { readonly chunker: ChunkerSpec; readonly imageBytes: number; readonly packCount: number },
): ExtentTable {
  const { chunker, imageBytes, packCount } = image;
  const count = reader.count('extents', limits.maxManifestExtents, MIN_EXTENT_BYTES);
  const offsets = new Float64Array(count + 1);
  const packs = new Int32Array(count);
  const firstChunks = new Uint16Array(count);
  const chunkCounts = new Uint16Array(count);
  const nextChunks = new Uint16Array(packCount);
  const unit = isFixed(chunker) ? chunker.maxBytes : 1;
  let usedPacks = 0;
  let offset = 0;
  for (let i = 0; i < count; i += 1) {
    const tag = reader.varint();
    const left = imageBytes - offset;
    let firstChunk = 0;
    let chunkCount = 0;
    let length: number;
    let pack = ZEROS;
    if (tag === TAG_ZEROS) {
      const units = reader.varint();
      if (units > Math.ceil(left / unit))
        throw reader.malformed(`has an extent that runs past the end of the image (${imageBytes} bytes)`);
      length = Math.min(units * unit, left);
    } else {
      pack = tag === TAG_NEXT_PACK ? usedPacks++ : tag - TAG_FIRST_KNOWN_PACK;
      if (pack >= usedPacks || pack >= packCount)
        throw reader.malformed(`refers to pack ${pack}, which is out of order or not listed`);
      firstChunk = (nextChunks[pack] ?? 0) + unzigzag(reader.varint());
      chunkCount = reader.varint() + 1;
      length = unit === 1 ? reader.varint() : Math.min(chunkCount * unit, left);
      if (length > left)
        throw reader.malformed(`has an extent that runs past the end of the image (${imageBytes} bytes)`);
    }
    const problem = extentProblem(chunker, { firstChunk, chunkCount, length, isLast: length === left });
    if (problem !== undefined) throw reader.malformed(`is invalid: extent ${i} ${problem}`);
    const isContiguous = pack === ZEROS || firstChunk === nextChunks[pack];
    if (i > 0 && pack === packs[i - 1] && isContiguous)
      throw reader.malformed(`is not canonical: extent ${i} must be merged with the previous extent`);
    offsets[i] = offset;
    packs[i] = pack;
    firstChunks[i] = firstChunk;
    chunkCounts[i] = chunkCount;
    if (pack !== ZEROS) nextChunks[pack] = firstChunk + chunkCount;
    offset += length;
  }
  if (offset !== imageBytes) throw reader.malformed(`covers ${offset} bytes, but the image has ${imageBytes}`);
  if (usedPacks !== packCount) throw reader.malformed(`lists ${packCount} packs but uses ${usedPacks}`);
  offsets[count] = imageBytes;
  return { count, offsets, packs, firstChunks, chunkCounts };
}

function zigzag(value: number): number {
  return value >= 0 ? 2 * value : -2 * value - 1;
}

function unzigzag(value: number): number {
  return value % 2 === 0 ? value / 2 : -(value + 1) / 2;
}

/**
 * Describes how an image is assembled from the chunks of packs. A manifest is immutable, and its ID is the BLAKE3
 * digest of its canonical encoding (`encodeManifest`).
 */
export interface Manifest {
  readonly id: ManifestId;
  readonly imageBytes: number;
  /** The image's dedup scope. Each of its packs belongs to this scope or to `public`, unless it is borrowed. */
  readonly dedupScope: DedupScope;
  readonly chunker: ChunkerSpec;
  /** The hash of the entire image, if one was computed during ingest. */
  readonly hash: ImageHash | undefined;
  /** The distinct packs, in order of first use by the extents. */
  readonly packs: readonly PackId[];
  /**
   * The 32-byte secrets of the private packs, in the order of `packs`. A node needs the secret to request such a pack.
   * Empty for a public image.
   */
  readonly secrets: ReadonlyMap<PackId, Uint8Array>;
  /** Set only for a shelved snapshot that borrows packs from the private image that its instance was created from. */
  readonly privateBase?: PrivateBase | undefined;
  readonly extents: ExtentTable;
}

/** Identifies a private image, and grants access to its records and manifests. */
export interface PrivateBaseKey extends ImageKey {
  readonly dedupScope: DedupScope;
  /** The image's 32-byte secret. See `deriveImageSecret`. */
  readonly secret: Uint8Array;
}

export interface PrivateBase {
  readonly key: PrivateBaseKey;
  /** The borrowed packs. Never empty, and `Manifest.secrets` contains the secret of each one. */
  readonly packs: ReadonlySet<PackId>;
}

/**
 * The image's extents, in order and without gaps. They are stored in columnar form because a 20 GB image can have
 * 300,000 of them. Extent `i` covers bytes offsets[i] to offsets[i + 1] of the image, and the last extent ends at
 * imageBytes.
 */
export interface ExtentTable {
  readonly count: number;
  /** Has count + 1 entries, the last of which is imageBytes. The values are integers below 2^44. */
  readonly offsets: Float64Array;
  /** Index into the manifest's packs, or -1 for a run of zeros. */
  readonly packs: Int32Array;
  /** Index of the first chunk within the pack, or 0 for a run of zeros. */
  readonly firstChunks: Uint16Array;
  /** Number of consecutive chunks, or 0 for a run of zeros. */
  readonly chunkCounts: Uint16Array;
}
