import type { BytesBySource } from './swarm.ts';

/** An image whose bytes are read in order while its missing chunks arrive. The gateway sends it to Nova. */
export interface OpenedImage {
  /**
   * Exactly the requested bytes, in order and verified; otherwise it throws. Can be read once. Ending the iteration
   * ends all work.
   */
  readonly bytes: AsyncIterable<Uint8Array>;
  /** The bytes of the image so far, by source. */
  bytesBySource(): BytesBySource;
  /**
   * Grows while parts of the image arrive, also before they can be counted as bytes, or while other hosts receive it.
   * So it shows whether to go on waiting. Default: unknown.
   */
  moves?(): number;
  /**
   * Whether the image is verified only with its last bytes. Then no other source may continue a download whose source
   * has failed, because the bytes before may be wrong. Default false.
   */
  readonly isProvenLast?: boolean;
  /** Reuses a buffer that is not read any more. Ignores buffers of other sources. */
  recycle?(bytes: Uint8Array): void;
}
