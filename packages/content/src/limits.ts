import { CodedError } from '@quarry/runtime/coded-error';

/**
 * All limits of the format. Decoders check them before they allocate memory. FORMAT.md repeats them, and a test
 * compares both.
 */
export const limits = {
  /** Bytes of a digest, a pack id or a manifest id (BLAKE3-256). */
  digestBytes: 32,
  /** Bytes of the salt of a private pack. */
  saltBytes: 256,
  /** Bytes of a `fixed-64k` chunk. The last chunk of an image may be shorter. */
  fixedChunkBytes: (64 * 1024) as number,
  /** Smallest, mean and largest `cdc-64k` chunk. The last chunk of an image may be smaller than the smallest. */
  cdcMinBytes: (16 * 1024) as number,
  cdcMeanBytes: (64 * 1024) as number,
  cdcMaxBytes: (256 * 1024) as number,
  /** The largest chunk of any chunker. */
  maxChunkBytes: (256 * 1024) as number,
  maxChunksPerPack: 4096,
  maxPiecesPerPack: 256,
  maxChunksPerPiece: 16,
  /** 16 chunks of 256 KiB. */
  maxPieceBytes: (16 * 256 * 1024) as number,
  /** Header, domain, salt, 4,096 digests and lengths: 4,096 × (32 + 3) + 352. */
  maxDescriptorBytes: (4096 * 35 + 352) as number,
  maxManifestBytes: (64 * 1024 * 1024) as number,
  maxManifestPacks: (1 << 17) as number,
  maxManifestExtents: (1 << 22) as number,
  /** 16 TiB. */
  maxImageBytes: (2 ** 44) as number,
  /** UTF-8 bytes of an image's reference or name. */
  maxNameBytes: 255,
  maxScopeBytes: 96,
  maxImageRecordBytes: 2048,
  /** Bytes at the start of an image from which its chunker is chosen. */
  chunkerHeadBytes: (1024 * 1024) as number,
} as const;

export type ContentErrorCode =
  /** The data has an invalid format: truncated, out of range or an unknown version. */
  | 'CONTENT_MALFORMED'
  /** The data states a size or count above the limit of its format. */
  | 'CONTENT_TOO_LARGE'
  /** The data does not have the expected digest. */
  | 'CONTENT_DIGEST_MISMATCH'
  /** A signature is not valid for its statement. */
  | 'CONTENT_BAD_SIGNATURE'
  /** An id or name has the wrong form. */
  | 'CONTENT_BAD_NAME';

export class ContentError extends CodedError<ContentErrorCode> {}
