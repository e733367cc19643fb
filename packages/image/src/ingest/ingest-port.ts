import type { ChunkerSpec, DedupScope, ImageHash, ImageKey, ImageRef } from '@quarry/content';
import type { BufferPool } from '@quarry/runtime';
import type { SkippedZeros } from './open-sparse.ts';

export interface ImageSource {
  readonly ref: ImageRef;
  readonly dedupScope: DedupScope;
  /** The whole image. The ingest owns the buffers. An incomplete source must throw. */
  readonly bytes: AsyncIterable<Uint8Array>;
  /** Zeros that `bytes` leaves out. */
  readonly skipped?: readonly SkippedZeros[] | undefined;
  /** Where the buffers come from, if they may be used again. Each is given back when its bytes are written or known. */
  readonly pool?: BufferPool | undefined;
  /** Undefined if the size is not known in advance. A different size is IMAGE_SIZE_MISMATCH. */
  readonly imageBytes?: number | undefined;
  /** The expected hash of the whole image. Another hash is IMAGE_HASH_MISMATCH. */
  readonly expectedHash?: ImageHash | undefined;
  /** Algorithm of the hash to compute and publish if there is no expected hash. */
  readonly hash?: ImageHash['algorithm'] | undefined;
  /**
   * Called with the size of the image after its last byte. Resolves to the hash that the origin states, which is then
   * published. The ingest compares it only if it computes a hash, so a signer with the cluster key must also set
   * `hash`. The record of any other signer is an offer, which a seeder checks.
   */
  readonly statedHash?: ((imageBytes: number) => Promise<ImageHash>) | undefined;
  /**
   * The bytes are the raw form of this image, and are published as its raw image. `ref` must be `rawImageRef` of the
   * image, and no hash may be asked for.
   */
  readonly rawImageOf?: ImageKey | undefined;
}

export interface IngestReport {
  readonly imageBytes: number;
  readonly zeroBytes: number;
  /** Found in packs that were here before. */
  readonly knownBytes: number;
  /** Found again within the image itself. */
  readonly repeatedBytes: number;
  /** Put into new packs. */
  readonly newBytes: number;
  readonly newPacks: number;
  /** Chunks that are not zeros. */
  readonly chunks: number;
  readonly chunker: ChunkerSpec['name'];
  readonly durationMs: number;
}
