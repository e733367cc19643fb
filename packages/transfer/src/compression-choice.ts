/** Decides whether the sender compresses a block. */
import { BLOCK_BYTES } from './blocks.ts';

export interface SendConditions {
  /** Time that this response waits per byte on the wire, either for the link or for the upload limit and the quota. */
  readonly waitMsPerByte: number;
  /** Time that the thread takes to compress one byte of input. */
  readonly compressMsPerByte: number;
  /**
   * The number of responses being sent, including this one. They may share a CPU core, so each compression delays all
   * of them.
   */
  readonly sendingResponses: number;
}

/** Disk images typically compress by 2.7x. */
export const TYPICAL_SAVED_SHARE = 0.63;
/** 400 MB/s on one core. */
export const TYPICAL_COMPRESS_MS_PER_BYTE: number = 1000 / 400e6;
/** Decompression time as a fraction of compression time. */
const DECODING_SHARE = 1 / 3;
/** Maximum number of blocks that a connection sends uncompressed before it tries compression again. */
const MAX_SKIPPED_BLOCKS = 15;
/** Maximum transmission time for an urgent frame, unless it contains only one chunk. */
const URGENT_FRAME_MS = 50;

/**
 * Whether compression saves more transmission time than it takes to compress and decompress the block.
 * @param savedShare the fraction of the uncompressed size that compression saves, at most 1
 */
export function isWorthCompressing(conditions: SendConditions, savedShare: number): boolean {
  const { waitMsPerByte, compressMsPerByte, sendingResponses } = conditions;
  return savedShare * waitMsPerByte > compressMsPerByte * (sendingResponses + DECODING_SHARE);
}

/** The number of blocks to send uncompressed after `misses` consecutive attempts saved too little. */
export function blocksToSkip(misses: number): number {
  return Math.min(MAX_SKIPPED_BLOCKS, Math.max(0, misses - 1));
}

/**
 * Maximum uncompressed size of an urgent block. It is limited because a frame's first chunk is readable only once the
 * entire frame has arrived.
 */
export function urgentBlockBytes({ waitMsPerByte }: Pick<SendConditions, 'waitMsPerByte'>): number {
  return Math.min(BLOCK_BYTES, URGENT_FRAME_MS / waitMsPerByte);
}
