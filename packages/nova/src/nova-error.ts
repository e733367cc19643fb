import { CodedError, codesOf, isCodedError } from '@quarry/runtime';

type NovaErrorCode =
  /** A failed unshelve left a disk on this host, which Nova would boot instead of the snapshot. */
  | 'NOVA_STALE_DISK'
  /** The Nova API responded to a query about an instance with an error. */
  | 'NOVA_API_REFUSED';

export class NovaError extends CodedError<NovaErrorCode> {}

export const BUSY_STATUSES: readonly unknown[] = [429, 502, 503, 504];
const BUSY_CODES = ['RUNTIME_STALLED', 'ECONNRESET', 'UND_ERR_SOCKET'];

/** Whether an error or timeout from `NovaApi` indicates that the API is slow or overloaded. */
export function isNovaBusy(error: unknown): boolean {
  if (isCodedError(error) && BUSY_STATUSES.includes(error.details.status)) return true;
  return codesOf(error).some((code) => BUSY_CODES.includes(code));
}
