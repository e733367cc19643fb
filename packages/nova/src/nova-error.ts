import { CodedError } from '@quarry/runtime';

type NovaErrorCode =
  /** A failed unshelve has left a disk on this host, which Nova would start instead of the snapshot. */
  'NOVA_STALE_DISK';

export class NovaError extends CodedError<NovaErrorCode> {}
