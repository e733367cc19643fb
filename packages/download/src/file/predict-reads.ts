import { fixed64k } from '@quarry/content';
import type { ImageRange } from '@quarry/image';

/** A sequence of consecutive reads. `aheadTo` is the end of the readahead requested for it. */
export interface Run extends ImageRange {
  readonly aheadTo: number;
}

const MIB = 2 ** 20;
/** Reordering window. The kernel and qemu-img issue several reads concurrently, so these can arrive in any order. */
const REORDER_BYTES = 4 * MIB;
/** A run of at least this length is treated as a sequential scan. */
const SCAN_FROM_BYTES = 2 * MIB;
/** Readahead for a sequential scan is two segments, because hosts only forward complete segments. */
const SCAN_AHEAD_BYTES = 32 * MIB;
const MAX_RUNS = 16;

/**
 * Adds a read to a file's sequential runs, which are ordered most recent first. Returns the readahead range that this
 * read triggers as `ahead`, which can extend past the end of the file. A run starts with a cache miss. Until it
 * qualifies as a scan, its readahead is half of what it has read, so at most a third of the fetched bytes are wasted.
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
  // Batch the readahead, because one large fetch is cheaper than a small fetch per read.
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
