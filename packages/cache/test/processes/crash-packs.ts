import type { SamplePackOptions } from '@quarry/content/sample-pack';

/** Number of packs that the killed process works on. */
export const CRASH_PACKS = 6;

/** Pack number `i`, the same in the killed process and in the test. */
export function crashPackOptions(i: number): SamplePackOptions {
  return { seed: 100 + i, chunkCount: 60 + i, chunkBytes: (chunk) => 3000 + 50 * (chunk % 7) };
}
