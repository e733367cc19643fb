import { CodedError } from '@quarry/runtime';

type NovaErrorCode =
  /** A failed unshelve has left a disk on this host, which Nova would start instead of the snapshot. */
  | 'NOVA_STALE_DISK'
  /** The Nova API has answered a question about an instance with an error. */
  | 'NOVA_API_REFUSED';

export class NovaError extends CodedError<NovaErrorCode> {}
