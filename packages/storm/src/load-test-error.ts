import { CodedError, messageOf } from '@quarry/runtime';

export type LoadTestErrorCode =
  | 'STORM_BAD_ARGUMENT'
  /** No root, no Linux, a missing program, or no space. */
  | 'STORM_IMPOSSIBLE_HERE'
  /** Real processes cannot play this scenario. */
  | 'STORM_UNSUPPORTED'
  /** A process failed, or was not ready in time. */
  | 'STORM_PART_FAILED'
  | 'STORM_FILE';

export class LoadTestError extends CodedError<LoadTestErrorCode> {}

/** For the `catch` of a write to a file that the user has named. */
export function cannotWrite(path: string): (cause: unknown) => never {
  return (cause) => {
    throw new LoadTestError('STORM_FILE', `cannot write to ${path}: ${messageOf(cause)}`, { details: { path }, cause });
  };
}
