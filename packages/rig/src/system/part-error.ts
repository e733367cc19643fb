import { CodedError } from '@quarry/runtime';

/** A process failed or did not become ready in time. The load harness shows the code to its users. */
export class PartError extends CodedError<'STORM_PART_FAILED'> {
  constructor(message: string) {
    super('STORM_PART_FAILED', message);
  }
}
