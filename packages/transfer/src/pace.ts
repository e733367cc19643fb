/** The time that some bytes took. As an average, older samples count less. */
export interface Pace {
  readonly ms: number;
  readonly bytes: number;
}

export const NO_PACE: Pace = { ms: 0, bytes: 0 };

/** A sample counts half after this number of further bytes. */
const HALF_LIFE_BYTES = 2 * 2 ** 20;
/** Fewer bytes are no measurement of a link: they can pass it in one burst. */
const MIN_LINK_BYTES = 48 * 1024;
/** The speed of a link for which the receiver never waited. */
export const MAX_LINK_BYTES_PER_SECOND = 1e11;

export function addSample(average: Pace, sample: Pace): Pace {
  const weight = 0.5 ** (sample.bytes / HALF_LIFE_BYTES);
  return { ms: weight * average.ms + sample.ms, bytes: weight * average.bytes + sample.bytes };
}

/** Returns 0 if there is no sample. */
export function msPerByte({ ms, bytes }: Pace): number {
  return bytes > 0 ? ms / bytes : 0;
}

/** Returns the value for `ChunkRequest.linkBytesPerSecond`: a whole number, and 0 if too few bytes were measured. */
export function linkSpeedOf(pace: Pace): number {
  if (pace.bytes < MIN_LINK_BYTES) return 0;
  return Math.ceil(Math.min(MAX_LINK_BYTES_PER_SECOND, 1000 / msPerByte(pace)));
}
