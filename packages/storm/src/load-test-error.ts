import { CodedError, messageOf } from '@quarry/runtime';

export type LoadTestErrorCode =
  | 'STORM_BAD_ARGUMENT'
  /** The machine does not qualify: not root, not Linux, a missing program, or not enough space. */
  | 'STORM_IMPOSSIBLE_HERE'
  /** The scenario cannot be run with real processes. */
  | 'STORM_UNSUPPORTED'
  /** A process failed or did not become ready in time. */
  | 'STORM_PART_FAILED'
  | 'STORM_FILE';

export class LoadTestError extends CodedError<LoadTestErrorCode> {}

/** Returns a `catch` handler that reports a failed write to a user-specified file. */
export function cannotWrite(path: string): (cause: unknown) => never {
  return (cause) => {
    throw new LoadTestError('STORM_FILE', `cannot write to ${path}: ${messageOf(cause)}`, { details: { path }, cause });
  };
}
