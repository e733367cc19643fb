import { freeBytes } from '@quarry/content/chunk-bytes';
import type { Clock } from '@quarry/runtime';
import {
  isWorthCompressing,
  recordsToSkip,
  TYPICAL_COMPRESS_MS_PER_BYTE,
  TYPICAL_SAVED_SHARE,
  urgentRecordBytes,
} from '../compression-choice.ts';
import { addSample, msPerByte, NO_PACE } from '../pace.ts';
import type { Pace } from '../pace.ts';
import { FRAME, HEAD_BYTES, headOf } from '../records.ts';
import type { SendingHost } from '../thread-protocol.ts';
import { encodeFrame } from './frames.ts';
import type { OutgoingRecord } from './read-record.ts';

/** What the compressor knows about one connection. */
export interface Link {
  /** The last speed that the client has reported. 0: none. */
  bytesPerSecond: number;
  /** Number of attempts in a row that have saved too little. */
  misses: number;
  /** Number of records that are sent plain before the next attempt. */
  skips: number;
}

/** Measures the conditions of `isWorthCompressing` for all connections of the thread, and acts on its result. */
export interface Compressor {
  /** Takes `ChunkRequest.linkBytesPerSecond`. */
  noteSpeed(link: Link, bytesPerSecond: number): void;
  /** Takes the time that a record has waited for the upload limit and the quota. */
  noteLimits(sample: Pace): void;
  urgentRecordBytes(link: Link): number;
  /** Returns the record itself, or its frame in the same buffer. Blocks the thread for about a millisecond. */
  compress(link: Link, record: OutgoingRecord, sendingAnswers: number): OutgoingRecord;
}

/** The speeds that are assumed before any client has reported one. The link of the image store is the scarce one. */
const SEEDER_BYTES_PER_SECOND = 100e6 / 8;
const NODE_BYTES_PER_SECOND = 10e9 / 8;
/** The typical speed of compression counts like a measurement of this size. */
const TYPICAL_BYTES = 2 ** 20;
/** Limits one sample to this multiple of the average, because the system may have stopped the thread meanwhile. */
const MAX_SLOWDOWN = 2;
/** Weight of a record that is not compressed. It moves the average back, so that a slow phase does not last. */
const UNMEASURED_WEIGHT = 1 / 8;

export function createLink(): Link {
  return { bytesPerSecond: 0, misses: 0, skips: 0 };
}

export function createCompressor(clock: Pick<Clock, 'now'>, host: SendingHost): Compressor {
  /** For clients that have no measurement yet: the last report of any client. */
  let usualBytesPerSecond = host.isSeeder ? SEEDER_BYTES_PER_SECOND : NODE_BYTES_PER_SECOND;
  let limits = NO_PACE;
  let compression = typicalPace(TYPICAL_BYTES);

  // The narrowest place counts. The times are not added, because the client's measurement can include the others.
  const waitOf = (link: Link, sendingAnswers: number): number =>
    Math.max(
      1000 / (link.bytesPerSecond || usualBytesPerSecond),
      (1000 * sendingAnswers) / host.linkBytesPerSecond,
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
    urgentRecordBytes: (link) => urgentRecordBytes({ waitMsPerByte: waitOf(link, 1) }),
    compress(link, record, sendingAnswers) {
      const { buffer, plainBytes } = record;
      if (plainBytes === 0) return record;
      const compressMsPerByte = msPerByte(compression);
      const conditions = { waitMsPerByte: waitOf(link, sendingAnswers), compressMsPerByte, sendingAnswers };
      if (!isWorthCompressing(conditions, TYPICAL_SAVED_SHARE)) {
        compression = addSample(compression, typicalPace(UNMEASURED_WEIGHT * plainBytes));
        return record;
      }
      if (link.skips > 0) {
        link.skips -= 1;
        return record;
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
      link.skips = recordsToSkip(link.misses);
      return isSmaller ? { ...record, wireBytes: HEAD_BYTES + frameBytes, isFrame: true } : record;
    },
  };
}

function typicalPace(bytes: number): Pace {
  return { ms: TYPICAL_COMPRESS_MS_PER_BYTE * bytes, bytes };
}
