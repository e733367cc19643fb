import type { BytesBySource, ReadTurn } from './swarm.ts';

/** An image whose bytes are read in order while its missing chunks arrive. The gateway sends it to Nova. */
export interface OpenedImage {
  /**
   * Exactly the requested bytes, in order; otherwise it throws. They are verified, or come from the origin. Can be read
   * once. Ending the iteration ends all work.
   */
  readonly bytes: AsyncIterable<Uint8Array>;
  /** Whether the first bytes came from this host or the swarm, and not from the origin. */
  readonly isFromCluster: boolean;
  /** Set if no host knew the image, and this one reads it from the origin. The caller ingests it and ends the claim. */
  readonly claim?: ReadTurn | undefined;
  /** The bytes of the image so far, by source. */
  bytesBySource(): BytesBySource;
  /** Reuses a buffer that is not read any more. Ignores buffers of other sources. */
  recycle(bytes: Uint8Array): void;
}
