import { createSeededRandom } from '@quarry/runtime';
import { digestOf } from '../../src/digest.ts';
import { publicScope } from '../../src/ids.ts';
import type { DedupScope } from '../../src/ids.ts';
import { limits } from '../../src/limits.ts';
import { createPackDescriptor } from '../../src/pack-codec.ts';
import { chunkOffset, pieceChunks } from '../../src/pack-descriptor.ts';
import type { PackDescriptor } from '../../src/pack-descriptor.ts';
import { verifyPiece } from '../../src/verified-piece.ts';
import type { VerifiedPiece } from '../../src/verified-piece.ts';

export interface SamplePackOptions {
  /** The same seed always produces the same chunks. */
  readonly seed: number;
  /** Default: 11, which gives two full pieces and one short piece. */
  readonly chunkCount?: number;
  readonly dedupScope?: DedupScope;
  /** Returns the uncompressed size of the chunk with this index. Default: a few hundred bytes, varying by chunk. */
  readonly chunkBytes?: (chunk: number) => number;
  /** If true, zstd compresses a chunk to half its size. Default: false. */
  readonly isCompressible?: boolean;
  /** Chunks to place at the start of the pack, ahead of the `chunkCount` generated chunks. */
  readonly shared?: readonly Uint8Array[];
}

/** A pack with all of its data, and accessors for its chunks and pieces. */
export interface SamplePack {
  readonly descriptor: PackDescriptor;
  readonly bytes: Uint8Array;
  chunk(chunk: number): Uint8Array;
  /** Returns the uncompressed data of consecutive chunks. */
  run(firstChunk: number, count: number): Uint8Array;
  /** Returns the piece's chunks that `mask` selects (by default all of them) in a new buffer. */
  piece(piece: number, mask?: number): VerifiedPiece;
  pieces(): VerifiedPiece[];
}

export function samplePack(options: SamplePackOptions): SamplePack {
  const {
    seed,
    chunkCount = 11,
    dedupScope = publicScope,
    chunkBytes = (chunk) => 200 + 7 * chunk,
    isCompressible = false,
    shared = [],
  } = options;
  const random = createSeededRandom(seed);
  const chunkOf = (bytes: number): Uint8Array => {
    if (!isCompressible) return random.bytes(bytes);
    const unit = Math.min(2048, Math.ceil(bytes / 2));
    const units = Array.from({ length: Math.ceil(bytes / unit / 2) }, () => random.bytes(unit));
    return Buffer.concat(units.flatMap((each) => [each, each])).subarray(0, bytes);
  };
  const chunks = [...shared, ...Array.from({ length: chunkCount }, (_, i) => chunkOf(chunkBytes(shared.length + i)))];
  const digests = Buffer.concat(chunks.map((chunk) => digestOf(chunk)));
  const salt = dedupScope === publicScope ? undefined : Buffer.alloc(256, `sample salt of ${dedupScope}`);
  const descriptor = createPackDescriptor({ dedupScope, digests, lengths: chunks.map((chunk) => chunk.length), salt });
  const bytes = Buffer.concat(chunks);
  const run = (firstChunk: number, count: number): Uint8Array =>
    bytes.subarray(chunkOffset(descriptor, firstChunk), chunkOffset(descriptor, firstChunk + count));
  const piece = (index: number, mask?: number): VerifiedPiece => {
    const { first, count } = pieceChunks(descriptor, index);
    const wanted = mask ?? (1 << count) - 1;
    const parts = Array.from({ length: count }, (_, i) => i).filter((i) => (wanted >> i) & 1);
    return verifyPiece(descriptor, index, wanted, Buffer.concat(parts.map((i) => run(first + i, 1))));
  };
  return {
    descriptor,
    bytes,
    chunk: (chunk) => run(chunk, 1),
    run,
    piece,
    pieces: () => Array.from({ length: descriptor.pieceCount }, (_, index) => piece(index)),
  };
}

/** Returns the digests of the given chunks, concatenated as `findChunks` expects. */
export function digestsOf(pack: SamplePack, chunks: readonly number[]): Uint8Array {
  const { digests } = pack.descriptor;
  return Buffer.concat(chunks.map((i) => digests.subarray(i * limits.digestBytes, (i + 1) * limits.digestBytes)));
}
