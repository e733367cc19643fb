import { fixed64k } from '@quarry/content';
import type { ImageRange } from '@quarry/image';

/** Reads that continue each other, and the end of the bytes that were requested ahead of them. */
export interface Run extends ImageRange {
  readonly aheadTo: number;
}

const MIB = 2 ** 20;
/** The kernel and qemu-img send several reads at the same time, so these arrive in any order. */
const REORDER_BYTES = 4 * MIB;
/** A run of this length is a scan. */
const SCAN_FROM_BYTES = 2 * MIB;
/** A scan reads ahead two segments, because hosts pass on only whole ones. */
const SCAN_AHEAD_BYTES = 32 * MIB;
const MAX_RUNS = 16;

/**
 * Adds a read to the runs of a file, latest first. `ahead` is the range that should be fetched because of this read. It
 * may reach beyond the end of the file. A run begins with a miss. Until it is a scan, it reads ahead half as much as it
 * has read, so at most a third of its bytes are wasted.
 */
export function predictReads(
  runs: readonly Run[],
  read: ImageRange & { readonly isMiss: boolean },
): { readonly runs: readonly Run[]; readonly ahead: ImageRange | undefined } {
  const before = runs.find((run) => continues(run, read));
  if (!before && !read.isMiss) return { runs, ahead: undefined };
  const from = before?.from ?? read.from;
  const to = Math.max(read.to, before?.to ?? 0);
  const windowBytes = before && to > before.to ? windowOf(to - from) : 0;
  const aheadFrom = Math.max(to, before?.aheadTo ?? 0);
  // One large fetch costs less than one for each read.
  const isDue = aheadFrom - to < windowBytes / 2;
  const ahead = isDue ? { from: aheadFrom, to: to + windowBytes } : undefined;
  const run = { from, to, aheadTo: ahead?.to ?? aheadFrom };
  return { runs: [run, ...runs.filter((other) => other !== before)].slice(0, MAX_RUNS), ahead };
}

function continues(run: Run, { from, to }: ImageRange): boolean {
  const gapBytes = Math.max(fixed64k.maxBytes, to - from);
  return from >= Math.max(run.from, run.to - REORDER_BYTES) && from <= run.to + gapBytes;
}

function windowOf(runBytes: number): number {
  return runBytes >= SCAN_FROM_BYTES ? SCAN_AHEAD_BYTES : Math.floor(runBytes / 2);
}
