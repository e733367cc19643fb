import { CodedError } from '@quarry/runtime';

export type PinErrorCode =
  /** A host has refused to store an image for a pin owner. The message gives the reason, such as insufficient space. */
  'PIN_REFUSED';

export class PinError extends CodedError<PinErrorCode> {}

export function refusal(reason: string): PinError {
  return new PinError('PIN_REFUSED', reason);
}
