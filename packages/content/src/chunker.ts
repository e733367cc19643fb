import { isZero } from './chunk-bytes.ts';
import { digestOf } from './digest.ts';

/**
 * Splits the byte stream of one image into chunks. Chunk boundaries do not depend on how the stream is divided into
 * buffers. A chunk that lies within one buffer is returned as a view, so the caller must process the chunks before
 * overwriting that buffer. A chunk that spans several buffers is copied.
 */
export interface Chunker {
  /** Returns the chunks completed by `bytes`, in order. The result is often empty. */
  push(bytes: Uint8Array): readonly Uint8Array[];
  /** Returns the final chunk, if any bytes remain. `push` must not be called afterward. */
  end(): readonly Uint8Array[];
}

/** Finds the end of the current chunk, keeping state across calls when the chunk spans several buffers. */
interface BoundaryFinder {
  /**
   * Resumes scanning at `at`. Returns the index in `bytes` just past the chunk's last byte, or -1 if the chunk does not
   * end in `bytes`.
   */
  find(bytes: Uint8Array, at: number): number;
}

export function createChunker(spec: ChunkerSpec): Chunker {
  const finder = isFixed(spec) ? createFixedFinder(spec.maxBytes) : createContentFinder(spec);
  let carry = new Uint8Array(0);
  let carried = 0;
  let hasEnded = false;

  const complete = (tail: Uint8Array): Uint8Array => {
    if (carried === 0) return tail;
    const chunk = new Uint8Array(carried + tail.length);
    chunk.set(carry.subarray(0, carried));
    chunk.set(tail, carried);
    carried = 0;
    return chunk;
  };
  return {
    push(bytes) {
      if (hasEnded) throw new TypeError('cannot push to a chunker after end(): create a new chunker for each image');
      const chunks: Uint8Array[] = [];
      let start = 0;
      while (start < bytes.length) {
        const end = finder.find(bytes, start);
        if (end === -1) break;
        chunks.push(complete(bytes.subarray(start, end)));
        start = end;
      }
      if (start < bytes.length) {
        if (carry.length === 0) carry = new Uint8Array(spec.maxBytes);
        carry.set(bytes.subarray(start), carried);
        carried += bytes.length - start;
      }
      return chunks;
    },
    end() {
      hasEnded = true;
      const chunks = carried > 0 ? [complete(new Uint8Array(0))] : [];
      carry = new Uint8Array(0);
      return chunks;
    },
  };
}

function createFixedFinder(chunkBytes: number): BoundaryFinder {
  let seen = 0;
  return {
    find(bytes, at) {
      const end = at + chunkBytes - seen;
      if (end > bytes.length) {
        seen += bytes.length - at;
        return -1;
      }
      seen = 0;
      return end;
    },
  };
}

function createContentFinder({ minBytes, meanBytes, maxBytes }: ChunkerSpec): BoundaryFinder {
  let seen = 0;
  const rolling = new Int32Array(1);
  const find = (bytes: Uint8Array, at: number): number => {
    const start = at - seen; // start of the chunk; negative if in an earlier buffer
    const limit = Math.min(bytes.length, start + maxBytes);
    // Zeros never produce a chunk boundary (a test checks this property of the gear table), so a run of zeros can be
    // skipped without hashing.
    if (seen === 0 && limit - at === maxBytes && isZero(bytes.subarray(at, limit))) return limit;
    // The hash after byte L of a chunk decides whether the chunk ends there. No chunk is shorter than `minBytes`, so
    // the bytes before that position are not hashed.
    const first = Math.max(at, start + minBytes - 1);
    const early = Math.min(limit, start + meanBytes - 1);
    if (first < early) {
      const end = scan(bytes, first, early, EARLY_MASK, rolling);
      if (end !== -1) return end;
    }
    const end = scan(bytes, Math.max(first, early), limit, LATE_MASK, rolling);
    if (end !== -1) return end;
    return limit === start + maxBytes ? limit : -1;
  };
  return {
    find(bytes, at) {
      const end = find(bytes, at);
      seen = end === -1 ? seen + bytes.length - at : 0;
      if (end !== -1) rolling[0] = 0;
      return end;
    },
  };
}

/**
 * Feeds bytes to the rolling hash until its bits under `mask` are all 0. Returns the index after that byte, or -1 on
 * reaching `end`. The loop is deliberately unrolled 16 times. V8's mid-tier compiler (Maglev) would inline a short loop
 * into its caller, where it is never fully optimized and runs several times slower. Reading four bytes at a time saves
 * three bounds checks.
 */
function scan(bytes: Uint8Array, at: number, end: number, mask: number, rolling: Int32Array): number {
  const gear = GEAR;
  const words = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  let hash = rolling[0] as number;
  let i = at;
  const last = end - 16;
  for (; i <= last; i += 16) {
    let word = words.getInt32(i, true);
    hash = ((hash << 1) + (gear[word & 255] as number)) | 0;
    if ((hash & mask) === 0) return i + 1;
    hash = ((hash << 1) + (gear[(word >>> 8) & 255] as number)) | 0;
    if ((hash & mask) === 0) return i + 2;
    hash = ((hash << 1) + (gear[(word >>> 16) & 255] as number)) | 0;
    if ((hash & mask) === 0) return i + 3;
    hash = ((hash << 1) + (gear[word >>> 24] as number)) | 0;
    if ((hash & mask) === 0) return i + 4;
    word = words.getInt32(i + 4, true);
    hash = ((hash << 1) + (gear[word & 255] as number)) | 0;
    if ((hash & mask) === 0) return i + 5;
    hash = ((hash << 1) + (gear[(word >>> 8) & 255] as number)) | 0;
    if ((hash & mask) === 0) return i + 6;
    hash = ((hash << 1) + (gear[(word >>> 16) & 255] as number)) | 0;
    if ((hash & mask) === 0) return i + 7;
    hash = ((hash << 1) + (gear[word >>> 24] as number)) | 0;
    if ((hash & mask) === 0) return i + 8;
    word = words.getInt32(i + 8, true);
    hash = ((hash << 1) + (gear[word & 255] as number)) | 0;
    if ((hash & mask) === 0) return i + 9;
    hash = ((hash << 1) + (gear[(word >>> 8) & 255] as number)) | 0;
    if ((hash & mask) === 0) return i + 10;
    hash = ((hash << 1) + (gear[(word >>> 16) & 255] as number)) | 0;
    if ((hash & mask) === 0) return i + 11;
    hash = ((hash << 1) + (gear[word >>> 24] as number)) | 0;
    if ((hash & mask) === 0) return i + 12;
    word = words.getInt32(i + 12, true);
    hash = ((hash << 1) + (gear[word & 255] as number)) | 0;
    if ((hash & mask) === 0) return i + 13;
    hash = ((hash << 1) + (gear[(word >>> 8) & 255] as number)) | 0;
    if ((hash & mask) === 0) return i + 14;
    hash = ((hash << 1) + (gear[(word >>> 16) & 255] as number)) | 0;
    if ((hash & mask) === 0) return i + 15;
    hash = ((hash << 1) + (gear[word >>> 24] as number)) | 0;
    if ((hash & mask) === 0) return i + 16;
  }
  for (; i < end; i += 1) {
    hash = ((hash << 1) + (gear[bytes[i] as number] as number)) | 0;
    if ((hash & mask) === 0) return i + 1;
  }
  rolling[0] = hash;
  return -1;
}

// FastCDC: Xia et al., "FastCDC: a Fast and Efficient Content-Defined Chunking Approach for Data Deduplication", USENIX
// ATC 2016; "The Design of Fast Content-Defined Chunking for Data Deduplication Based Storage Systems", IEEE TPDS
// 31(9), 2020. This implementation uses the gear hash, cut-point skipping and level 2 normalized chunking. The hash is
// 32 bits wide so that JavaScript can update it without allocating. The masks test the high bits, because those depend
// on the most input bytes. See FORMAT.md for details.

/**
 * Boundary masks for a mean chunk size of 2^16 bytes. Level 2 normalized chunking tests 2 more bits before the mean
 * size is reached, and 2 fewer bits after it.
 */
export const EARLY_MASK: number = -1 << 14;
export const LATE_MASK: number = -1 << 18;

/**
 * The gear table of 256 pseudorandom words. Word `b` is little-endian word `b % 8` of BLAKE3("quarry cdc-64k gear\0" ‖
 * byte(b / 8)).
 */
export const GEAR: Int32Array = createGear();

function createGear(): Int32Array {
  const seed = Buffer.from('quarry cdc-64k gear\0\0', 'latin1');
  const gear = new Int32Array(256);
  for (let row = 0; row < 32; row += 1) {
    seed[seed.length - 1] = row;
    const words = Buffer.from(digestOf(seed));
    for (let word = 0; word < 8; word += 1) gear[row * 8 + word] = words.readInt32LE(word * 4);
  }
  return gear;
}

/**
 * The chunking algorithm and its parameters, which are also stored in the manifest.
 * - `fixed-64k`: fixed 64 KiB chunks, for raw images and uncompressed qcow2, whose clusters are aligned to 64 KiB.
 * - `cdc-64k`: content-defined chunking, for compressed qcow2 and unknown formats.
 */
export interface ChunkerSpec {
  readonly name: 'fixed-64k' | 'cdc-64k';
  readonly minBytes: number;
  readonly meanBytes: number;
  readonly maxBytes: number;
}

export function isFixed(chunker: ChunkerSpec): boolean {
  return chunker.minBytes === chunker.maxBytes;
}

export const fixed64k: ChunkerSpec = Object.freeze({
  name: 'fixed-64k',
  minBytes: 65536,
  meanBytes: 65536,
  maxBytes: 65536,
});
export const cdc64k: ChunkerSpec = Object.freeze({
  name: 'cdc-64k',
  minBytes: 16384,
  meanBytes: 65536,
  maxBytes: 262144,
});
