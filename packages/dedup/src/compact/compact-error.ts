import { CodedError } from '@quarry/runtime';

type CompactErrorCode =
  /** `quarry compact` cannot run with this file system, kernel or set of permissions. No image was changed. */
  | 'COMPACT_UNUSABLE'
  /** Another `quarry compact` is running on this directory. */
  | 'COMPACT_LOCKED'
  /** The file system is too full to record shared blocks or to save the index. */
  | 'COMPACT_DISK_FULL'
  /** The worker process that reads the images for `quarry compact` has exited. */
  | 'COMPACT_WORKER_LOST';

export class CompactError extends CodedError<CompactErrorCode> {}
