import type { Hash } from 'node:crypto';
import { readSync } from 'node:fs';
import { digestOf, isZero } from '@quarry/content/chunk-bytes';

/** Bytes of an open file. All threads of a process share file descriptors. */
export interface FileRange {
  readonly fd: number;
  readonly position: number;
  readonly length: number;
}

/** Data that the hashing thread reads where it is. */
export interface DataPart {
  /** Memory should be shared, because a message copies any other buffer as a whole. */
  readonly source: Uint8Array | FileRange;
  /** The BLAKE3 digest that the data must have, in base64. Undefined: the data is not checked. */
  readonly digest?: string | undefined;
  /** True for a chunk of a pack. It counts as damaged if it has only zeros, as in `DigestRanges`. */
  readonly isChunk?: boolean;
}

export type HashPart = DataPart | { readonly zeros: number };

/** What is hashed next: parts in their order, or the start of a buffer that was moved to the thread. */
export type HashTask =
  | { readonly parts: readonly HashPart[] }
  | { readonly bytes: ArrayBuffer; readonly length: number };

const zeros = new Uint8Array(1024 * 1024);
/** Grows to the longest range that this thread has read. */
let scratch = new Uint8Array(0);

/**
 * Adds the parts to the hash. Waits for the disk. Returns the indexes of the damaged parts, which cannot be read or
 * have another digest. The hash is worthless if there is one.
 */
export function hashParts(hash: Hash, parts: readonly HashPart[]): number[] {
  const damaged: number[] = [];
  for (const [index, part] of parts.entries()) {
    if ('zeros' in part) {
      hashZeros(hash, part.zeros);
      continue;
    }
    const bytes = 'fd' in part.source ? readRange(part.source) : part.source;
    if (bytes && !(part.isChunk && isZero(bytes)) && hasDigest(bytes, part.digest)) hash.update(bytes);
    else damaged.push(index);
  }
  return damaged;
}

function hashZeros(hash: Hash, count: number): void {
  for (let rest = count; rest > 0; rest -= zeros.length) hash.update(zeros.subarray(0, Math.min(rest, zeros.length)));
}

function hasDigest(bytes: Uint8Array, digest: string | undefined): boolean {
  return digest === undefined || Buffer.from(digest, 'base64').equals(digestOf(bytes));
}

/** The result is valid until the next call. Undefined if the file does not have these bytes. */
function readRange({ fd, position, length }: FileRange): Uint8Array | undefined {
  if (scratch.length < length) scratch = new Uint8Array(length);
  try {
    for (let doneBytes = 0; doneBytes < length; ) {
      const readBytes = readSync(fd, scratch, doneBytes, length - doneBytes, position + doneBytes);
      if (readBytes === 0) return undefined;
      doneBytes += readBytes;
    }
    return scratch.subarray(0, length);
  } catch {
    return undefined; // a bad sector
  }
}
