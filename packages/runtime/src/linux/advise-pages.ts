import { callLibc } from './libc.ts';

const ADVICE = { discard: 4, useHugePages: 14, useSmallPages: 15 } as const;

/** Tells the kernel how to treat whole pages, whose contents are undefined after `discard`. See madvise(2). */
export function advisePages(pages: Uint8Array, advice: keyof typeof ADVICE): void {
  try {
    callLibc('int madvise(void *, size_t, int)', pages, pages.length, ADVICE[advice]);
  } catch {
    // Advice affects only speed and memory use.
  }
}
