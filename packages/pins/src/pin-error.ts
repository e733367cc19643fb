import { CodedError } from '@quarry/runtime';

export type PinErrorCode =
  /** A host does not keep an image for an owner. The message has the reason, such as a lack of space. */
  'PIN_REFUSED';

export class PinError extends CodedError<PinErrorCode> {}

export function refusal(reason: string): PinError {
  return new PinError('PIN_REFUSED', reason);
}
