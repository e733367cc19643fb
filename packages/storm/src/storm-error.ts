import { CodedError } from '@quarry/runtime';

export type StormErrorCode =
  | 'STORM_BAD_ARGUMENT'
  /** No root, no Linux, a missing program, or no space. */
  | 'STORM_IMPOSSIBLE_HERE'
  /** Real processes cannot play this scenario. */
  | 'STORM_UNSUPPORTED'
  /** A process failed, or was not ready in time. */
  | 'STORM_PART_FAILED'
  | 'STORM_FILE';

export class StormError extends CodedError<StormErrorCode> {}
