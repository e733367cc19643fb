import { CodedError } from '@quarry/runtime';

type CompactErrorCode =
  /** `quarry compact` cannot work with this file system, this kernel or these rights. It has changed no image. */
  | 'COMPACT_UNUSABLE'
  /** Another `quarry compact` works on this directory. */
  | 'COMPACT_LOCKED'
  /** The file system is so full that it cannot record shared blocks, or the index. */
  | 'COMPACT_DISK_FULL'
  /** The process that reads the images for `quarry compact` has ended. */
  | 'COMPACT_WORKER_LOST';

export class CompactError extends CodedError<CompactErrorCode> {}
