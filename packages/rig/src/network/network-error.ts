import { CodedError } from '@quarry/runtime';

/** A test network cannot be built or changed. The load harness shows the code to its users. */
export class NetworkError extends CodedError<'STORM_BAD_ARGUMENT' | 'STORM_IMPOSSIBLE_HERE' | 'STORM_UNSUPPORTED'> {}
