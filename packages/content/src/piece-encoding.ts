import { constants, zstdCompressSync, zstdDecompressSync } from 'node:zlib';
import { ContentError, limits } from './limits.ts';

/** How the bytes of a piece are stored and sent: plain, or as one zstd frame (RFC 8878). */
export type Encoding = 'plain' | 'zstd';

/** This part of a piece is compressed first. If it does not get smaller, the whole piece is stored plain. */
const TRIAL_BYTES = 64 * 1024;
/** A frame must save at least this share of the plain bytes to be worth decoding. */
const MIN_SAVED = 1 / 16;
/** Largest window of the decoder: the size of the largest piece. */
const WINDOW_LOG_MAX = Math.log2(limits.maxPieceBytes);

/**
 * Returns the piece as a zstd frame, or undefined if that saves too little. Level 1 makes disk images 2.7 times
 * smaller, at 480 MB/s per core. Other versions of zstd may produce other bytes, so no id depends on them.
 */
export function encodePiece(plain: Uint8Array): Uint8Array | undefined {
  const trialAt = Math.max(0, (plain.length - TRIAL_BYTES) >> 1);
  const trial = plain.subarray(trialAt, trialAt + TRIAL_BYTES);
  if (trial.length < plain.length && !isWorthIt(compressed(trial), trial)) return undefined;
  const frame = compressed(plain);
  return isWorthIt(frame, plain) ? frame : undefined;
}

/**
 * Decodes a frame that must contain exactly `plainBytes`, and never decodes more.
 * @throws ContentError CONTENT_MALFORMED
 */
export function decodePiece(frame: Uint8Array, plainBytes: number): Uint8Array {
  const details = { frameBytes: frame.length, plainBytes };
  if (frame.length >= plainBytes) {
    throw new ContentError(
      'CONTENT_MALFORMED',
      `a compressed piece has an invalid size (${frame.length} bytes for ${plainBytes} bytes of data)`,
      {
        details,
      },
    );
  }
  const { plain, frameBytes } = decodeFirstFrame(frame, plainBytes);
  if (frameBytes === frame.length) return plain;
  throw new ContentError(
    'CONTENT_MALFORMED',
    `a compressed piece has ${frame.length - frameBytes} unexpected bytes at its end`,
    { details },
  );
}

/**
 * Decodes the frame at the beginning of `bytes`, and returns its length. Other bytes may follow the frame.
 * @throws ContentError CONTENT_MALFORMED if there is no frame of exactly `plainBytes`
 */
export function decodeFirstFrame(
  bytes: Uint8Array,
  plainBytes: number,
): { readonly plain: Uint8Array; readonly frameBytes: number } {
  const details = { bytes: bytes.length, plainBytes };
  if (plainBytes > limits.maxPieceBytes)
    throw new ContentError('CONTENT_MALFORMED', `a piece cannot have ${plainBytes} bytes`, { details });
  let plain: Uint8Array;
  let frameBytes: number;
  try {
    const answer = zstdDecompressSync(bytes, {
      maxOutputLength: plainBytes,
      chunkSize: plainBytes + 1, // one buffer: Node allocates another one as soon as it is full
      params: { [constants.ZSTD_d_windowLogMax]: WINDOW_LOG_MAX },
      info: true,
    }) as unknown as { readonly buffer: Uint8Array; readonly engine: { readonly bytesWritten: number } };
    plain = answer.buffer;
    frameBytes = answer.engine.bytesWritten;
  } catch (cause) {
    throw new ContentError('CONTENT_MALFORMED', `cannot decompress a piece of ${plainBytes} bytes`, {
      details,
      cause,
    });
  }
  if (plain.length === plainBytes) return { plain, frameBytes };
  throw new ContentError('CONTENT_MALFORMED', `a compressed piece has ${plain.length} bytes instead of ${plainBytes}`, {
    details,
  });
}

function compressed(plain: Uint8Array): Uint8Array {
  return zstdCompressSync(plain, {
    // One buffer for the largest possible frame (ZSTD_compressBound): zstd then writes directly into it, which is a
    // quarter faster.
    chunkSize: Math.max(1024, plain.length + (plain.length >> 8) + 64),
    params: { [constants.ZSTD_c_compressionLevel]: 1 },
  });
}

function isWorthIt(frame: Uint8Array, plain: Uint8Array): boolean {
  return frame.length <= plain.length * (1 - MIN_SAVED);
}

/** Whether an ingest stores pieces as zstd frames, if that makes them smaller, or all of them plain. */
export type EncodingChoice = 'zstd' | 'off';

export interface EncodingConditions {
  /** Speed of the slower side of the link. */
  readonly linkBytesPerSecond: number;
  /** CPU cores for encoding. A node that receives a piece decodes it on one core. */
  readonly cores: number;
  /** Plain bytes per second that one core decodes. */
  readonly decodeBytesPerSecond: number;
  /** Plain bytes per second that one core encodes. */
  readonly encodeBytesPerSecond: number;
  /** Encoded bytes divided by plain bytes, 0 to 1. */
  readonly ratio: number;
}

export interface ChosenEncoding {
  readonly encoding: EncodingChoice;
  /** The reason for the choice, for the log. */
  readonly why: string;
}

/** Debian's disk images, at zstd level 1 in pieces of 1 MiB, become 2.69 times smaller. */
export const TYPICAL_RATIO: number = 1 / 2.69;
/**
 * Speeds of one server core on disk images. They are not measured at the start: the result would depend on the load of
 * that moment, and other hosts do the decoding.
 */
export const TYPICAL_SPEEDS: Pick<EncodingConditions, 'decodeBytesPerSecond' | 'encodeBytesPerSecond'> = {
  decodeBytesPerSecond: 700e6,
  encodeBytesPerSecond: 480e6,
};
/** Assumed if the speed of the link is unknown: 10 Gbit/s. */
export const UNKNOWN_LINK_BYTES_PER_SECOND: number = 10e9 / 8;

/**
 * Compares the time to send plain bytes with the time to send frames and decode them. Both times are added, because a
 * node that decodes does not read from the link meanwhile. Chooses plain bytes too if encoding is slower than the link.
 */
export function chooseEncoding(conditions: EncodingConditions): ChosenEncoding {
  const { linkBytesPerSecond, cores, decodeBytesPerSecond, encodeBytesPerSecond, ratio } = conditions;
  const plainSecondsPerGb = 1e9 / linkBytesPerSecond;
  const encodedSecondsPerGb = plainSecondsPerGb * ratio + 1e9 / decodeBytesPerSecond;
  const [plain, encoded] = [plainSecondsPerGb.toFixed(2), encodedSecondsPerGb.toFixed(2)];
  if (encodedSecondsPerGb >= plainSecondsPerGb) {
    return { encoding: 'off', why: `1 GB takes ${plain} s without compression and ${encoded} s with it` };
  }
  if (encodeBytesPerSecond * cores < linkBytesPerSecond) {
    return { encoding: 'off', why: 'this link is faster than the compression on this host' };
  }
  return { encoding: 'zstd', why: `1 GB takes ${encoded} s with compression and ${plain} s without it` };
}
