/** Pure functions that plan which blocks of a window (a range of one file) to share with blocks of other files. */
import { ZEROS } from '../short-digest.ts';
import { BLOCK_BYTES, CALL_BLOCKS, type Block } from './block-files.ts';
import type { Place } from './block-index.ts';

/** 64 MiB. A window and its source blocks must stay in the page cache until the kernel has compared them. */
export const WINDOW_BLOCKS = 1024;
/** Maximum number of extents that sharing can add to a window. Each extent costs one seek on a hard disk. */
export const MAX_NEW_EXTENTS = 128;

/** A candidate block in another file, freshly read from disk. */
export interface Source extends Block, Place {}

/** What a block can be replaced with. Undefined if no identical block is known. */
export type Match = Source | 'hole' | undefined;

export interface Run extends Place {
  count: number;
}

export interface Share {
  /** Index of the first block, relative to the start of the window. */
  readonly at: number;
  readonly source: Place | 'hole';
  count: number;
  /** Space that this operation is expected to free. */
  gainBytes: number;
}

export interface Plan {
  readonly matches: readonly Match[];
  readonly shares: readonly Share[];
  /**
   * `chosenBlocks` is the number of blocks that end up sharing storage with their match. `droppedBlocks` is the number
   * of matches that `MAX_NEW_EXTENTS` excludes.
   */
  readonly chosenBlocks: number;
  readonly droppedBlocks: number;
}

/**
 * Returns the ranges of other files to compare with a window, with at most one candidate block per window block. `hits`
 * holds the index lookup result for each block. A block without a hit borrows the nearest hit: its candidate is in the
 * same file, at the same distance from that hit.
 */
export function guessSources(blocks: readonly Block[], hits: readonly (Place | undefined)[]): Run[] {
  const known = hits.flatMap((hit, at) => (hit ? { hit, at } : []));
  const guesses: Place[] = [];
  let closest = 0;
  for (const [at, { digest }] of blocks.entries()) {
    const distanceTo = (index: number): number => Math.abs((known[index]?.at ?? Infinity) - at);
    if (distanceTo(closest + 1) < distanceTo(closest)) closest += 1;
    const neighbor = known[closest];
    if (!neighbor || digest === ZEROS) continue;
    const block = neighbor.hit.block + at - neighbor.at;
    if (block >= 0) guesses.push({ file: neighbor.hit.file, block });
  }
  const runs: Run[] = [];
  for (const { file, block } of guesses.sort((a, b) => a.file - b.file || a.block - b.block)) {
    const last = runs.at(-1);
    if (last?.file === file && block <= last.block + last.count) last.count = block - last.block + 1;
    else runs.push({ file, block, count: 1 });
  }
  return runs;
}

/**
 * Picks a single source file when a window's index hits alternate between two files, typically an image and another
 * image derived from it. Sharing with both would create many extents, and the derived image alone contains all of the
 * blocks. Returns the newer of the two files with the most hits, which is assumed to be the derived image.
 */
export function findDerivedFile(hits: readonly (Place | undefined)[]): number | undefined {
  const byFile = Map.groupBy(
    hits.flatMap((hit) => hit ?? []),
    ({ file }) => file,
  );
  const [first, second] = [...byFile].sort(([, a], [, b]) => b.length - a.length);
  return first && second && Math.max(first[0], second[0]);
}

/**
 * Finds an identical source block for each block. Prefers a source that continues an extent, and otherwise takes the
 * first match in `sources`.
 */
function matchBlocks(blocks: readonly Block[], sources: readonly Source[]): Match[] {
  const firstByDigest = new Map(sources.map(({ digest }, index) => [digest, index] as const).reverse());
  let last: number | undefined;
  return blocks.map(({ digest }) => {
    if (last !== undefined && sources[last + 1]?.digest === digest && isNextOnDisk(sources[last], sources[last + 1]))
      last += 1;
    else last = firstByDigest.get(digest);
    if (digest === ZEROS) return 'hole';
    return last === undefined ? undefined : sources[last];
  });
}

/**
 * Plans the share operations for a window, choosing the longest extents first until `MAX_NEW_EXTENTS` is reached.
 * Blocks that are already shared are skipped.
 */
export function planWindow(blocks: readonly Block[], sources: readonly Source[]): Plan {
  const matches = matchBlocks(blocks, sources);
  const extents: { readonly from: number; to: number }[] = [];
  for (const [at, match] of matches.entries()) {
    if (!match || blocks[at]?.address === undefined) continue;
    const last = extents.at(-1);
    if (last?.to === at && isNextOnDisk(matches[at - 1], match)) last.to += 1;
    else extents.push({ from: at, to: at + 1 });
  }
  const boundaries = new Set<number>();
  const isChosen = blocks.map(() => false);
  for (const { from, to } of extents.sort((a, b) => b.to - b.from - (a.to - a.from))) {
    if (boundaries.size + [from, to].filter((boundary) => !boundaries.has(boundary)).length > MAX_NEW_EXTENTS) continue;
    boundaries.add(from).add(to);
    isChosen.fill(true, from, to);
  }

  const shares: Share[] = [];
  for (const [at, source] of matches.entries()) {
    const { address, exclusiveBytes } = blocks[at] as Block;
    if (!source || !isChosen[at] || (source !== 'hole' && source.address === address)) continue;
    const last = shares.at(-1);
    if (last && last.count < CALL_BLOCKS && continues(last, at, source)) {
      last.count += 1;
      last.gainBytes += exclusiveBytes;
    } else shares.push({ at, source, count: 1, gainBytes: exclusiveBytes });
  }
  const chosenBlocks = isChosen.filter(Boolean).length;
  const matchedBlocks = extents.reduce((sum, { from, to }) => sum + to - from, 0);
  return { matches, shares, chosenBlocks, droppedBlocks: matchedBlocks - chosenBlocks };
}

/**
 * Whether `next` directly follows `before` on disk. Uses physical addresses, because blocks from different files can
 * form one extent if those files already share blocks.
 */
function isNextOnDisk(before: Match, next: Match): boolean {
  if (before === 'hole' || next === 'hole') return before === next;
  return before?.address !== undefined && before.address + BLOCK_BYTES === next?.address;
}

function continues({ at, source, count }: Share, nextAt: number, next: Place | 'hole'): boolean {
  if (at + count !== nextAt) return false;
  if (source === 'hole' || next === 'hole') return source === next;
  return source.file === next.file && source.block + count === next.block;
}
