/** Decides whether the sender compresses a record. */
import { BLOCK_BYTES } from './records.ts';

export interface SendConditions {
  /** Time that this answer waits for each byte on the wire: for its link, or for the upload limit and the quota. */
  readonly waitMsPerByte: number;
  /** Time that the thread needs to compress one plain byte. */
  readonly compressMsPerByte: number;
  /** Number of answers that send now, with this one. They may share a core, so each compression delays them all. */
  readonly sendingAnswers: number;
}

/** Disk images become 2.7 times smaller. */
export const TYPICAL_SAVED_SHARE = 0.63;
/** 400 MB/s on one core. */
export const TYPICAL_COMPRESS_MS_PER_BYTE: number = 1000 / 400e6;
/** The receiver decodes three times as fast as the sender compresses. */
const DECODING_SHARE = 1 / 3;
/** Maximum number of records that a connection sends plain before it tries again. */
const MAX_SKIPPED_RECORDS = 15;
/** Maximum time of an urgent frame on its link, unless it has only one chunk. */
const URGENT_FRAME_MS = 50;

/**
 * Whether the saved bytes would wait longer than it takes to compress and decode the record.
 * @param savedShare the part of the plain bytes that compression saves, at most 1
 */
export function isWorthCompressing(conditions: SendConditions, savedShare: number): boolean {
  const { waitMsPerByte, compressMsPerByte, sendingAnswers } = conditions;
  return savedShare * waitMsPerByte > compressMsPerByte * (sendingAnswers + DECODING_SHARE);
}

/** Number of records that are sent plain after `misses` attempts in a row have saved too little. */
export function recordsToSkip(misses: number): number {
  return Math.min(MAX_SKIPPED_RECORDS, Math.max(0, misses - 1));
}

/** Maximum plain size of an urgent record. The first chunk of a frame can be read only when all of it has arrived. */
export function urgentRecordBytes({ waitMsPerByte }: Pick<SendConditions, 'waitMsPerByte'>): number {
  return Math.min(BLOCK_BYTES, URGENT_FRAME_MS / waitMsPerByte);
}
