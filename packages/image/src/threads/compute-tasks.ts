import { writeSync } from 'node:fs';
import { digestOf, freeBytes, isZero } from '@quarry/content/chunk-bytes';
import { imageDefaults } from '../options.ts';

/** A task for another thread. The thread reads shared memory without a copy. */
export type ComputeTask = DigestTask | EncodeTask | EncodeAgainTask | WriteTask;

export interface DigestTask {
  readonly kind: 'digest';
  readonly bytes: Uint8Array;
  /** The lengths of the chunks, in order. */
  readonly lengths: readonly number[];
}

export interface EncodeTask {
  readonly kind: 'encode';
  /** The data of one piece, in order. */
  readonly parts: readonly Uint8Array[];
}

export interface EncodeAgainTask {
  readonly kind: 'encodeAgain';
  readonly frame: Uint8Array;
  /** Uncompressed size of each new piece. */
  readonly pieceBytes: readonly number[];
}

/** A piece, compressed if that saves enough. */
export interface PieceBytes {
  readonly bytes: Uint8Array;
  readonly isFrame: boolean;
}

export interface ComputeReplies {
  readonly digest: Uint8Array;
  readonly encode: Uint8Array | undefined;
  readonly encodeAgain: readonly PieceBytes[];
  readonly write: WriteFailure | undefined;
}

export const DIGEST_BYTES = 32;

/** Runs a task on the current thread. */
export function perform(
  task: ComputeTask,
): ComputeReplies[ComputeTask['kind']] | Promise<ComputeReplies[ComputeTask['kind']]> {
  switch (task.kind) {
    case 'digest':
      return digestEach(task);
    case 'encode':
      return encode(task);
    case 'encodeAgain':
      return encodeAgain(task);
    case 'write':
      return writeViews(task);
  }
}

/** The digests one after another; 32 zero bytes for a chunk of nothing but zeros, which has none. */
function digestEach({ bytes, lengths }: DigestTask): Uint8Array {
  const digests = new Uint8Array(lengths.length * DIGEST_BYTES);
  let at = 0;
  for (const [i, length] of lengths.entries()) {
    const chunk = bytes.subarray(at, at + length);
    if (!isZero(chunk)) digests.set(digestOf(chunk), i * DIGEST_BYTES);
    at += length;
  }
  return digests;
}

/** Imports the encoder on first use, because most threads never compress. */
async function encode({ parts }: EncodeTask): Promise<Uint8Array | undefined> {
  const { encodePiece } = await import('@quarry/content/piece-encoding');
  const [only] = parts;
  return exactly(encodePiece(only && parts.length === 1 ? only : joined(parts)));
}

/** Copies bytes out of a larger buffer of zlib, which would otherwise be kept or sent to another thread as a whole. */
function exactly<Bytes extends Uint8Array | undefined>(bytes: Bytes): Bytes | Uint8Array {
  if (bytes === undefined || bytes.byteLength === bytes.buffer.byteLength) return bytes;
  const copy = new Uint8Array(bytes);
  freeBytes(bytes);
  return copy;
}

/** Reused, because allocating a megabyte for each piece costs as much as copying it. */
let scratch = new Uint8Array(0);

function joined(parts: readonly Uint8Array[]): Uint8Array {
  const length = parts.reduce((sum, part) => sum + part.length, 0);
  if (scratch.length < length) scratch = new Uint8Array(length);
  let at = 0;
  for (const part of parts) {
    scratch.set(part, at);
    at += part.length;
  }
  return scratch.subarray(0, length);
}

async function encodeAgain({ frame: whole, pieceBytes }: EncodeAgainTask): Promise<PieceBytes[]> {
  const { decodePiece, encodePiece } = await import('@quarry/content/piece-encoding');
  const plain = decodePiece(
    whole,
    pieceBytes.reduce((sum, length) => sum + length, 0),
  );
  let at = 0;
  const pieces = pieceBytes.map((length) => {
    const piece = plain.subarray(at, at + length);
    at += length;
    const frame = exactly(encodePiece(piece));
    return { bytes: frame ?? new Uint8Array(piece), isFrame: frame !== undefined };
  });
  freeBytes(plain);
  return pieces;
}

/** Bytes in shared memory to be written one after another. For other threads: it waits for the disk. */
export interface WriteTask {
  readonly kind: 'write';
  /** All threads of a process share file descriptors. */
  readonly fd: number;
  readonly position: number;
  readonly parts: readonly Uint8Array[];
}

/** A system error as plain data, because errors lose their codes between threads. */
export interface WriteFailure {
  readonly code: string;
  readonly message: string;
}

/** Undefined when all is written. */
function writeViews({ fd, position, parts }: WriteTask): WriteFailure | undefined {
  try {
    let at = position;
    for (const part of parts) {
      for (let done = 0; done < part.length; ) {
        const count = Math.min(imageDefaults.writeBytes, part.length - done);
        done += writeSync(fd, part, done, count, at + done);
      }
      at += part.length;
    }
    return undefined;
  } catch (error) {
    const { code = '', message } = error as NodeJS.ErrnoException;
    return { code, message };
  }
}
