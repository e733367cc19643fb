import type { Hash } from 'node:crypto';
import { readSync } from 'node:fs';
import { digestOf, isZero } from '@quarry/content/chunk-bytes';

/** A byte range of an open file. Any thread can use `fd`, because all threads of a process share file descriptors. */
export interface FileRange {
  readonly fd: number;
  readonly position: number;
  readonly length: number;
}

/** Data that the hashing thread reads in place. */
export interface DataPart {
  /** A buffer should be in shared memory, because posting any other buffer to the thread copies all of it. */
  readonly source: Uint8Array | FileRange;
  /** The expected BLAKE3 digest in base64. If undefined, the data is not verified. */
  readonly digest?: string | undefined;
  /** True for a chunk of a pack, which counts as corrupt if it contains only zeros, as in `DigestRanges`. */
  readonly isChunk?: boolean;
}

export type HashPart = DataPart | { readonly zeros: number };

/**
 * The next input to the hash: either a list of parts, or the first `length` bytes of a buffer that was transferred to
 * the thread.
 */
export type HashTask =
  { readonly parts: readonly HashPart[] } | { readonly bytes: ArrayBuffer; readonly length: number };

const zeros = new Uint8Array(1024 * 1024);
/** Read buffer, which grows to the longest range that this thread has read. */
let scratch = new Uint8Array(0);

/**
 * Feeds the parts to the hash, blocking on disk I/O. Returns the indexes of any parts that are unreadable or do not
 * match their digest. If there are any, the resulting hash is meaningless.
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

/**
 * Reads a range into a scratch buffer that is valid until the next call. Returns undefined if the range cannot be read
 * in full.
 */
function readRange({ fd, position, length }: FileRange): Uint8Array | undefined {
  if (scratch.length < length) scratch = new Uint8Array(length);
  try {
    for (let doneBytes = 0; doneBytes < length;) {
      const readBytes = readSync(fd, scratch, doneBytes, length - doneBytes, position + doneBytes);
      if (readBytes === 0) return undefined;
      doneBytes += readBytes;
    }
    return scratch.subarray(0, length);
  } catch {
    return undefined; // for example, a bad sector
  }
}
