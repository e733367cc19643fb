import { CodedError } from '@quarry/runtime/coded-error';

/**
 * All limits of the data format. Decoders check them before allocating memory. FORMAT.md lists the same values, and a
 * test keeps the two in sync.
 */
export const limits = {
  /** Size of a digest, pack ID or manifest ID (BLAKE3-256). */
  digestBytes: 32,
  /** Size of a private pack's salt. */
  saltBytes: 256,
  /** Size of a `fixed-64k` chunk. The last chunk of an image can be shorter. */
  fixedChunkBytes: (64 * 1024) as number,
  /** Minimum, mean and maximum size of a `cdc-64k` chunk. The last chunk of an image can be below the minimum. */
  cdcMinBytes: (16 * 1024) as number,
  cdcMeanBytes: (64 * 1024) as number,
  cdcMaxBytes: (256 * 1024) as number,
  /** Maximum chunk size across all chunkers. */
  maxChunkBytes: (256 * 1024) as number,
  maxChunksPerPack: 4096,
  maxPiecesPerPack: 256,
  maxChunksPerPiece: 16,
  /** 16 chunks of 256 KiB. */
  maxPieceBytes: (16 * 256 * 1024) as number,
  /** 4,096 digests and lengths, plus the header, dedup scope and salt: 4,096 × (32 + 3) + 352. */
  maxDescriptorBytes: (4096 * 35 + 352) as number,
  maxManifestBytes: (64 * 1024 * 1024) as number,
  maxManifestPacks: (1 << 17) as number,
  maxManifestExtents: (1 << 22) as number,
  /** 16 TiB. */
  maxImageBytes: (2 ** 44) as number,
  /** Maximum length of an image reference or name, in UTF-8 bytes. */
  maxNameBytes: 255,
  maxScopeBytes: 96,
  maxImageRecordBytes: 2048,
  /** How many bytes at the start of an image are inspected to choose its chunker. */
  chunkerHeadBytes: (1024 * 1024) as number,
} as const;

export type ContentErrorCode =
  /** The data is truncated, contains an out-of-range value, or has an unknown version. */
  | 'CONTENT_MALFORMED'
  /** The data declares a size or count that exceeds the format's limit. */
  | 'CONTENT_TOO_LARGE'
  /** The data does not match the expected digest. */
  | 'CONTENT_DIGEST_MISMATCH'
  /** A signature does not match the signed data. */
  | 'CONTENT_BAD_SIGNATURE'
  /** An ID or name is malformed. */
  | 'CONTENT_BAD_NAME';

export class ContentError extends CodedError<ContentErrorCode> {}
