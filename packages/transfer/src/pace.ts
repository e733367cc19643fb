/** The time taken to process a number of bytes. When used as an average, older samples have less weight. */
export interface Pace {
  readonly ms: number;
  readonly bytes: number;
}

export const NO_PACE: Pace = { ms: 0, bytes: 0 };

/** A sample's weight halves after this many more bytes. */
const HALF_LIFE_BYTES = 2 * 2 ** 20;
/** Smaller samples cannot measure a link's speed, because they can cross it in a single burst. */
const MIN_LINK_BYTES = 48 * 1024;
/** The speed reported for a link on which the receiver never had to wait. */
export const MAX_LINK_BYTES_PER_SECOND = 1e11;

export function addSample(average: Pace, sample: Pace): Pace {
  const weight = 0.5 ** (sample.bytes / HALF_LIFE_BYTES);
  return { ms: weight * average.ms + sample.ms, bytes: weight * average.bytes + sample.bytes };
}

/** Returns 0 if there is no sample. */
export function msPerByte({ ms, bytes }: Pace): number {
  return bytes > 0 ? ms / bytes : 0;
}

/** Returns the value for `ChunkRequest.linkBytesPerSecond`: an integer, or 0 if too few bytes were measured. */
export function linkSpeedOf(pace: Pace): number {
  if (pace.bytes < MIN_LINK_BYTES) return 0;
  return Math.ceil(Math.min(MAX_LINK_BYTES_PER_SECOND, 1000 / msPerByte(pace)));
}
