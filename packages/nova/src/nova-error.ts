import { CodedError, codesOf, isCodedError } from '@quarry/runtime';

type NovaErrorCode =
  /** A failed unshelve has left a disk on this host, which Nova would start instead of the snapshot. */
  | 'NOVA_STALE_DISK'
  /** The Nova API has answered a question about an instance with an error. */
  | 'NOVA_API_REFUSED';

export class NovaError extends CodedError<NovaErrorCode> {}

export const BUSY_STATUSES: readonly unknown[] = [429, 502, 503, 504];
const BUSY_CODES = ['RUNTIME_STALLED', 'ECONNRESET', 'UND_ERR_SOCKET'];

/** Whether an error of `NovaApi`, or its timeout, shows an API that is slow or overloaded. */
export function isNovaBusy(error: unknown): boolean {
  if (isCodedError(error) && BUSY_STATUSES.includes(error.details.status)) return true;
  return codesOf(error).some((code) => BUSY_CODES.includes(code));
}
