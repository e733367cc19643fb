import { CodedError } from '@quarry/runtime';

/** The port error codes that the in-memory implementations can produce. */
export type MemoryCacheErrorCode =
  'CACHE_CLOSED' | 'CACHE_PACK_UNKNOWN' | 'CACHE_CHUNK_ABSENT' | 'CACHE_STAGE_MISMATCH';

export class MemoryCacheError extends CodedError<MemoryCacheErrorCode> {}
