import type { SamplePackOptions } from '@quarry/content/sample-pack';

/** Number of packs that the crash test's child process operates on. */
export const CRASH_PACKS = 6;

/** Options for sample pack `i`, so that the crash test and its child process generate identical packs. */
export function crashPackOptions(i: number): SamplePackOptions {
  return { seed: 100 + i, chunkCount: 60 + i, chunkBytes: (chunk) => 3000 + 50 * (chunk % 7) };
}
