import { CodedError } from '@quarry/runtime';

/** The error codes of the ports that can occur in memory. */
export type MemoryCacheErrorCode =
  | 'CACHE_CLOSED'
  | 'CACHE_PACK_UNKNOWN'
  | 'CACHE_CHUNK_ABSENT'
  | 'CACHE_STAGE_MISMATCH';

export class MemoryCacheError extends CodedError<MemoryCacheErrorCode> {}
