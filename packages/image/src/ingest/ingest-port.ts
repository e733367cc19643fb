import type { ChunkerSpec, DedupScope, ImageHash, ImageKey, ImageRef, Manifest, PrivateBaseKey } from '@quarry/content';
import type { BufferPool } from '@quarry/runtime';
import type { SkippedZeros } from './open-sparse.ts';

export interface ImageSource {
  readonly ref: ImageRef;
  readonly dedupScope: DedupScope;
  /**
   * The entire image. The ingest takes ownership of the buffers. A source that cannot deliver all of the data must
   * throw.
   */
  readonly bytes: AsyncIterable<Uint8Array>;
  /** Runs of zeros that are omitted from `bytes`. */
  readonly skipped?: readonly SkippedZeros[] | undefined;
  /**
   * The pool that the buffers come from, if they can be reused. Each buffer is returned once its data has been written
   * or found in the cache.
   */
  readonly pool?: BufferPool | undefined;
  /** The expected size, if it is known in advance. A mismatch causes IMAGE_SIZE_MISMATCH. */
  readonly imageBytes?: number | undefined;
  /** The expected hash of the entire image. A mismatch causes IMAGE_HASH_MISMATCH. */
  readonly expectedHash?: ImageHash | undefined;
  /** The hash algorithm to compute and publish if there is no expected hash. */
  readonly hash?: ImageHash['algorithm'] | undefined;
  /**
   * Called with the image's size after its last byte has been read. Resolves to the hash that the origin reports, which
   * is then published. A signer with the cluster key must also set `hash`, so that the ingest verifies the reported
   * hash. Other signers need not, because their record is only an offer, which a seeder verifies.
   */
  readonly statedHash?: ((imageBytes: number) => Promise<ImageHash>) | undefined;
  /**
   * Publishes the data as the raw image of this image. `ref` must then be the image's `rawImageRef`, and no hash can be
   * requested.
   */
  readonly rawImageOf?: ImageKey | undefined;
}

/** The private base image of a snapshot. */
export interface IngestBase {
  readonly key: PrivateBaseKey;
  /** The signed manifest of the base image or of its raw image. The descriptors of its packs must be cached. */
  readonly manifest: Manifest;
}

export interface IngestReport {
  readonly imageBytes: number;
  readonly zeroBytes: number;
  /** Bytes deduplicated against existing packs. */
  readonly knownBytes: number;
  /** Bytes deduplicated within the image itself. */
  readonly repeatedBytes: number;
  /** Bytes written to new packs. */
  readonly newBytes: number;
  readonly newPacks: number;
  /** Number of nonzero chunks. */
  readonly chunks: number;
  readonly chunker: ChunkerSpec['name'];
  readonly durationMs: number;
}
