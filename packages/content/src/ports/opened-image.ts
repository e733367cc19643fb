/**
 * An image that can be read sequentially while its missing chunks are still being fetched. The gateway streams it to
 * Nova.
 */
export interface OpenedImage {
  /**
   * Yields exactly the requested bytes in order, or throws. The data is either verified or read from the origin. It can
   * be iterated only once, and ending the iteration cancels all outstanding work.
   */
  readonly bytes: AsyncIterable<Uint8Array>;
  /** Whether the first bytes came from this host or the swarm rather than from the origin. */
  readonly isFromCluster: boolean;
  /** Whether the download started with a manifest signed by a seeder. */
  readonly isSigned: boolean;
  /** Returns a buffer for reuse once the caller has finished reading it. Buffers from other sources are ignored. */
  recycle(bytes: Uint8Array): void;
}
