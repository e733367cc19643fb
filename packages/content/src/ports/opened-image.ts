/** An image whose bytes are read in order while its missing chunks arrive. The gateway sends it to Nova. */
export interface OpenedImage {
  /**
   * Exactly the requested bytes, in order; otherwise it throws. They are verified, or come from the origin. Can be read
   * once. Ending the iteration ends all work.
   */
  readonly bytes: AsyncIterable<Uint8Array>;
  /** Whether the first bytes came from this host or the swarm, and not from the origin. */
  readonly isFromCluster: boolean;
  /** Whether the download began with a manifest that a seeder has signed. */
  readonly isSigned: boolean;
  /** Reuses a buffer that is not read any more. Ignores buffers of other sources. */
  recycle(bytes: Uint8Array): void;
}
