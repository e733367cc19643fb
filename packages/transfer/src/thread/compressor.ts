import { freeBytes } from '@quarry/content/chunk-bytes';
import type { Clock } from '@quarry/runtime';
import {
  isWorthCompressing,
  blocksToSkip,
  TYPICAL_COMPRESS_MS_PER_BYTE,
  TYPICAL_SAVED_SHARE,
  urgentBlockBytes,
} from '../compression-choice.ts';
import { addSample, msPerByte, NO_PACE } from '../pace.ts';
import type { Pace } from '../pace.ts';
import { FRAME, HEAD_BYTES, headOf } from '../blocks.ts';
import type { SendingHost } from '../thread-protocol.ts';
import { encodeFrame } from './frames.ts';
import type { OutgoingBlock } from './read-block.ts';

/** Per-connection compression state. */
export interface Link {
  /** The last link speed that the client reported, or 0 if none. */
  bytesPerSecond: number;
  /** The number of consecutive attempts that saved too little. */
  misses: number;
  /** The number of blocks to send uncompressed before the next attempt. */
  skips: number;
}

/**
 * Measures the inputs to `isWorthCompressing` across the thread's connections, and compresses blocks when it pays off.
 */
export interface Compressor {
  /** Records the client's `ChunkRequest.linkBytesPerSecond`. */
  noteSpeed(link: Link, bytesPerSecond: number): void;
  /** Records how long a block waited for the upload limit and the quota. */
  noteLimits(sample: Pace): void;
  urgentBlockBytes(link: Link): number;
  /** Returns the block unchanged, or compressed into the same buffer. Blocks the thread for about a millisecond. */
  compress(link: Link, block: OutgoingBlock, sendingResponses: number): OutgoingBlock;
}

/**
 * The link speeds assumed until a client reports one. A seeder assumes a slow link, because the Glance store's link is
 * the scarce resource.
 */
const SEEDER_BYTES_PER_SECOND = 100e6 / 8;
const NODE_BYTES_PER_SECOND = 10e9 / 8;
/** The typical compression speed is weighted like an initial measurement of this size. */
const TYPICAL_BYTES = 2 ** 20;
/**
 * A compression time sample is capped at this multiple of the average, because the thread may have been descheduled
 * during the measurement.
 */
const MAX_SLOWDOWN = 2;
/**
 * Each block sent uncompressed adds a sample at the typical compression speed, with this weight. This pulls the
 * average back, so a slow period does not disable compression permanently.
 */
const UNMEASURED_WEIGHT = 1 / 8;

export function createLink(): Link {
  return { bytesPerSecond: 0, misses: 0, skips: 0 };
}

export function createCompressor(clock: Pick<Clock, 'now'>, host: SendingHost): Compressor {
  /** The last speed reported by any client, used for clients that have no measurement yet. */
  let usualBytesPerSecond = host.isSeeder ? SEEDER_BYTES_PER_SECOND : NODE_BYTES_PER_SECOND;
  let limits = NO_PACE;
  let compression = typicalPace(TYPICAL_BYTES);

  // Use the bottleneck rather than the sum, because the client's measurement can already include the other delays.
  const waitOf = (link: Link, sendingResponses: number): number =>
    Math.max(
      1000 / (link.bytesPerSecond || usualBytesPerSecond),
      (1000 * sendingResponses) / host.linkBytesPerSecond,
      msPerByte(limits),
    );

  return {
    noteSpeed(link, bytesPerSecond) {
      link.bytesPerSecond = bytesPerSecond;
      if (bytesPerSecond > 0) usualBytesPerSecond = bytesPerSecond;
    },
    noteLimits(sample) {
      limits = addSample(limits, sample);
    },
    urgentBlockBytes: (link) => urgentBlockBytes({ waitMsPerByte: waitOf(link, 1) }),
    compress(link, block, sendingResponses) {
      const { buffer, plainBytes } = block;
      if (plainBytes === 0) return block;
      const compressMsPerByte = msPerByte(compression);
      const conditions = { waitMsPerByte: waitOf(link, sendingResponses), compressMsPerByte, sendingResponses };
      if (!isWorthCompressing(conditions, TYPICAL_SAVED_SHARE)) {
        compression = addSample(compression, typicalPace(UNMEASURED_WEIGHT * plainBytes));
        return block;
      }
      if (link.skips > 0) {
        link.skips -= 1;
        return block;
      }
      const startMs = clock.now();
      const frame = encodeFrame(buffer.subarray(HEAD_BYTES, HEAD_BYTES + plainBytes));
      const frameBytes = frame.length;
      const isSmaller = frameBytes < plainBytes;
      if (isSmaller) {
        const ms = Math.min(clock.now() - startMs, MAX_SLOWDOWN * compressMsPerByte * plainBytes);
        compression = addSample(compression, { ms, bytes: plainBytes });
        buffer.writeUInt32BE(headOf(FRAME, frameBytes));
        buffer.set(frame, HEAD_BYTES);
      }
      freeBytes(frame);
      link.misses = isWorthCompressing(conditions, 1 - frameBytes / plainBytes) ? 0 : link.misses + 1;
      link.skips = blocksToSkip(link.misses);
      return isSmaller ? { ...block, wireBytes: HEAD_BYTES + frameBytes, isFrame: true } : block;
    },
  };
}

function typicalPace(bytes: number): Pace {
  return { ms: TYPICAL_COMPRESS_MS_PER_BYTE * bytes, bytes };
}
