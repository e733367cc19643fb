import { ByteReader, checkEncodedBytes, ByteWriter } from './bytes.ts';
import { ContentError, limits } from './limits.ts';
import { digestOf } from './digest.ts';
import { dedupScope as checkedScope, packIdFrom, publicScope } from './ids.ts';
import type { DedupScope, PackId } from './ids.ts';
import { chunksPerPieceFor } from './pack-descriptor.ts';
import type { PackDescriptor } from './pack-descriptor.ts';
import { packLocator } from './pack-secret.ts';

/** Magic number of a public pack. */
const MAGIC = 'QPK1';
/** Magic number of a private pack, which has a salt. */
const PRIVATE_MAGIC = 'QPK3';
/** Length mode in which all chunks except the last are 64 KiB, so only the last chunk's length is encoded. */
const UNIFORM = 0;
/** Length mode in which every chunk's length is encoded. */
const TABLE = 1;

/**
 * Creates the descriptor of a new pack. `digests` contains 32 bytes for each entry of `lengths`, in chunk order. A
 * private pack requires a salt (`packSalt`) so that its ID cannot be guessed from its content, and a public pack must
 * not have one.
 * @throws TypeError if `digests` and `lengths` do not match, there are 0 or more than 4,096 chunks, a length is not
 *   between 1 byte and 256 KiB, or the salt does not match the dedup scope
 * @throws ContentError CONTENT_MALFORMED if a digest appears twice
 */
export function createPackDescriptor(parts: {
  readonly dedupScope: DedupScope;
  readonly digests: Uint8Array;
  readonly lengths: ArrayLike<number>;
  readonly salt?: Uint8Array | undefined;
}): PackDescriptor {
  const { digests, lengths } = parts;
  checkSalt(parts.dedupScope, parts.salt);
  const count = lengths.length;
  if (count < 1 || count > limits.maxChunksPerPack) {
    throw new TypeError(`a pack must have 1 to ${limits.maxChunksPerPack} chunks, not ${count}`);
  }
  if (digests.length !== count * limits.digestBytes) {
    throw new TypeError(
      `${count} chunks require ${count * limits.digestBytes} bytes of digests, not ${digests.length}`,
    );
  }
  const offsets = new Uint32Array(count + 1);
  for (let i = 0; i < count; i += 1) {
    const length = lengths[i] ?? 0;
    if (!Number.isInteger(length) || length < 1 || length > limits.maxChunkBytes) {
      throw new TypeError(`a chunk must be 1 to ${limits.maxChunkBytes} bytes long, not ${length}`);
    }
    offsets[i + 1] = (offsets[i] ?? 0) + length;
  }
  const salt = parts.salt && new Uint8Array(parts.salt);
  const withoutId = {
    dedupScope: parts.dedupScope,
    salt,
    digests: new Uint8Array(digests),
    offsets,
    ...shapeOf(count),
  };
  if (hasRepeatedDigest(digests, count)) {
    throw new ContentError('CONTENT_MALFORMED', 'cannot create a pack that contains the same chunk digest twice');
  }
  return { ...idAndSecretOf(encodePackDescriptor(withoutId), salt !== undefined), ...withoutId };
}

/**
 * Returns the canonical encoding, whose BLAKE3 digest identifies the pack. It is at most `limits.maxDescriptorBytes`
 * long.
 */
export function encodePackDescriptor(descriptor: Omit<PackDescriptor, 'id' | 'secret'>): Uint8Array {
  const { chunkCount, digests, offsets, salt } = descriptor;
  const uniform = isUniform(offsets, chunkCount);
  const writer = new ByteWriter(352 + digests.length + (uniform ? 0 : 3 * chunkCount));
  writer.magic(salt ? PRIVATE_MAGIC : MAGIC);
  writer.text(descriptor.dedupScope);
  if (salt) writer.raw(salt);
  writer.u16(chunkCount);
  writer.u8(uniform ? UNIFORM : TABLE);
  for (let i = uniform ? chunkCount - 1 : 0; i < chunkCount; i += 1) {
    writer.u24(lengthAt(offsets, i));
  }
  writer.raw(digests);
  return writer.finish();
}

/**
 * Decodes and validates a descriptor. The result holds copies, so it does not keep `bytes` in memory.
 * @throws ContentError CONTENT_DIGEST_MISMATCH if the bytes do not match `expectedId`, CONTENT_TOO_LARGE,
 *   CONTENT_MALFORMED
 */
export function decodePackDescriptor(bytes: Uint8Array, expectedId?: PackId): PackDescriptor {
  checkEncodedBytes('pack descriptor', bytes, limits.maxDescriptorBytes);
  const magic = Buffer.from(bytes.subarray(0, MAGIC.length)).toString('latin1');
  const isPrivate = magic === PRIVATE_MAGIC;
  const { id, secret } = idAndSecretOf(bytes, isPrivate);
  if (expectedId !== undefined && id !== expectedId) {
    throw new ContentError(
      'CONTENT_DIGEST_MISMATCH',
      `expected the descriptor of pack ${expectedId}, but the data describes pack ${id}`,
      {
        details: { expected: expectedId, actual: id },
      },
    );
  }
  const reader = new ByteReader(bytes, 'pack descriptor');
  reader.magic(isPrivate ? magic : MAGIC);
  const text = reader.text();
  const dedupScope = reader.checked(() => checkedScope(text));
  if (isPrivate && dedupScope === publicScope) throw reader.malformed('is public but has a salt');
  if (!isPrivate && dedupScope !== publicScope) throw reader.malformed('is private but has no salt');
  const salt = isPrivate ? reader.copy(limits.saltBytes) : undefined;
  const count = reader.u16();
  if (count < 1 || count > limits.maxChunksPerPack) {
    throw reader.malformed(`declares ${count} chunks instead of 1 to ${limits.maxChunksPerPack}`);
  }
  const mode = reader.u8();
  if (mode !== UNIFORM && mode !== TABLE) throw reader.malformed(`uses unknown length mode ${mode}`);
  const expected = count * limits.digestBytes + (mode === UNIFORM ? 3 : 3 * count);
  if (reader.remaining !== expected) {
    throw reader.malformed(`has ${reader.remaining} bytes of lengths and digests instead of ${expected}`);
  }
  const offsets = readOffsets(reader, count, mode);
  const digests = reader.copy(count * limits.digestBytes);
  if (hasRepeatedDigest(digests, count)) throw reader.malformed('lists the same chunk twice');
  return { id, secret, dedupScope, salt, digests, offsets, ...shapeOf(count) };
}

function idAndSecretOf(encoded: Uint8Array, isPrivate: boolean): Pick<PackDescriptor, 'id' | 'secret'> {
  const digest = new Uint8Array(digestOf(encoded));
  if (isPrivate) return { id: packLocator(digest), secret: digest };
  return { id: packIdFrom(digest), secret: undefined };
}

function checkSalt(dedupScope: DedupScope, salt: Uint8Array | undefined): void {
  if (dedupScope === publicScope) {
    if (salt) throw new TypeError('a public pack must not have a salt');
  } else if (salt?.length !== limits.saltBytes) {
    throw new TypeError(
      `a pack in ${dedupScope} requires a salt of ${limits.saltBytes} bytes, got ${salt?.length ?? 'none'}`,
    );
  }
}

function readOffsets(reader: ByteReader, count: number, mode: number): Uint32Array {
  const maxBytes = mode === UNIFORM ? limits.fixedChunkBytes : limits.maxChunkBytes;
  const offsets = new Uint32Array(count + 1);
  for (let i = 0; i < count; i += 1) {
    const length = mode === UNIFORM && i < count - 1 ? limits.fixedChunkBytes : reader.u24();
    if (length < 1 || length > maxBytes) throw reader.malformed(`has an invalid chunk length of ${length} bytes`);
    offsets[i + 1] = (offsets[i] ?? 0) + length;
  }
  if (mode === TABLE && isUniform(offsets, count))
    throw reader.malformed('has a length table although its chunk lengths are uniform');
  return offsets;
}

function shapeOf(chunkCount: number): Pick<PackDescriptor, 'chunkCount' | 'chunksPerPiece' | 'pieceCount'> {
  const chunksPerPiece = chunksPerPieceFor(chunkCount);
  return { chunkCount, chunksPerPiece, pieceCount: Math.ceil(chunkCount / chunksPerPiece) };
}

function isUniform(offsets: Uint32Array, count: number): boolean {
  for (let i = 0; i < count - 1; i += 1) if (lengthAt(offsets, i) !== limits.fixedChunkBytes) return false;
  return lengthAt(offsets, count - 1) <= limits.fixedChunkBytes;
}

function lengthAt(offsets: Uint32Array, chunk: number): number {
  return (offsets[chunk + 1] ?? 0) - (offsets[chunk] ?? 0);
}

/**
 * Whether any digest occurs twice. A malicious descriptor cannot cause hash flooding in the Set, because V8 seeds its
 * string hash per process.
 */
function hasRepeatedDigest(digests: Uint8Array, count: number): boolean {
  const buffer = Buffer.from(digests.buffer, digests.byteOffset, digests.byteLength);
  const seen = new Set<string>();
  for (let at = 0; at < digests.length; at += limits.digestBytes)
    seen.add(buffer.toString('latin1', at, at + limits.digestBytes));
  return seen.size !== count;
}
