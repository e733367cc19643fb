/** The limit on the link of the image store, for all hosts together. Infinity: no limit. */
export interface OriginLimit {
  readonly bytesPerSecond: number;
  /** Maximum number of simultaneous reads from the origin. */
  readonly reads: number;
}
