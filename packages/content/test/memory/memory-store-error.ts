import { CodedError } from '@quarry/runtime';

/** The error codes of the ports that can occur in memory. */
export type MemoryStoreErrorCode =
  | 'STORE_CLOSED'
  | 'STORE_PACK_UNKNOWN'
  | 'STORE_CHUNK_ABSENT'
  | 'STORE_STAGE_MISMATCH';

export class MemoryStoreError extends CodedError<MemoryStoreErrorCode> {}
