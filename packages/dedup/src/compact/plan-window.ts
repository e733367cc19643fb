/** Decides which blocks of a window, a part of one file, share which blocks of other files. Pure. */
import { ZEROS } from '../short-digest.ts';
import { BLOCK_BYTES, CALL_BLOCKS, type Block } from './block-files.ts';
import type { Place } from './block-index.ts';

/** 64 MiB. The page cache must keep a window and its sources until the kernel has compared them. */
export const WINDOW_BLOCKS = 1024;
/** Maximum number of extents that sharing adds to a window. Each costs a hard disk one seek. */
export const MAX_CUTS = 128;

/** A block of another file, as it was just read. */
export interface Source extends Block, Place {}

/** What can replace a block. Undefined: no equal block is known. */
export type Match = Source | 'hole' | undefined;

export interface Run extends Place {
  count: number;
}

export interface Share {
  /** The first block, counted from the start of the window. */
  readonly at: number;
  readonly source: Place | 'hole';
  count: number;
  /** The space that it should free. */
  gainBytes: number;
}

export interface Plan {
  readonly matches: readonly Match[];
  readonly shares: readonly Share[];
  /** The number of blocks that end as a part of their match, and of those that `MAX_CUTS` leaves out. */
  readonly chosenBlocks: number;
  readonly droppedBlocks: number;
}

/**
 * The runs of other files to compare with a window: at most one block for each of its own. `hits` has the index's answer
 * for each block. A block without an answer is expected beside the source of the closest block that has one.
 */
export function guessSources(blocks: readonly Block[], hits: readonly (Place | undefined)[]): Run[] {
  const known = hits.flatMap((hit, at) => (hit ? { hit, at } : []));
  const guesses: Place[] = [];
  let closest = 0;
  for (const [at, { digest }] of blocks.entries()) {
    const distanceTo = (index: number): number => Math.abs((known[index]?.at ?? Infinity) - at);
    if (distanceTo(closest + 1) < distanceTo(closest)) closest += 1;
    const neighbour = known[closest];
    if (!neighbour || digest === ZEROS) continue;
    const block = neighbour.hit.block + at - neighbour.at;
    if (block >= 0) guesses.push({ file: neighbour.hit.file, block });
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
 * The hits of a snapshot can alternate between an image and one that was derived from it, which makes many extents. The
 * derived one alone has all these blocks. It is the newer of the two files with the most hits.
 */
export function findDerivedFile(hits: readonly (Place | undefined)[]): number | undefined {
  const byFile = Map.groupBy(
    hits.flatMap((hit) => hit ?? []),
    ({ file }) => file,
  );
  const [first, second] = [...byFile].sort(([, a], [, b]) => b.length - a.length);
  return first && second && Math.max(first[0], second[0]);
}

/** Finds an equal source for each block. Prefers the one that continues an extent, and then the first in `sources`. */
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

/** The longest extents come first, until the window has `MAX_CUTS`. Blocks that are already shared get no call. */
export function planWindow(blocks: readonly Block[], sources: readonly Source[]): Plan {
  const matches = matchBlocks(blocks, sources);
  const extents: { readonly from: number; to: number }[] = [];
  for (const [at, match] of matches.entries()) {
    if (!match || blocks[at]?.address === undefined) continue;
    const last = extents.at(-1);
    if (last?.to === at && isNextOnDisk(matches[at - 1], match)) last.to += 1;
    else extents.push({ from: at, to: at + 1 });
  }
  const cuts = new Set<number>();
  const isChosen = blocks.map(() => false);
  for (const { from, to } of extents.sort((a, b) => b.to - b.from - (a.to - a.from))) {
    if (cuts.size + [from, to].filter((cut) => !cuts.has(cut)).length > MAX_CUTS) continue;
    cuts.add(from).add(to);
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

/** Blocks of different files can be one extent, because those files share blocks too. */
function isNextOnDisk(before: Match, next: Match): boolean {
  if (before === 'hole' || next === 'hole') return before === next;
  return before?.address !== undefined && before.address + BLOCK_BYTES === next?.address;
}

function continues({ at, source, count }: Share, nextAt: number, next: Place | 'hole'): boolean {
  if (at + count !== nextAt) return false;
  if (source === 'hole' || next === 'hole') return source === next;
  return source.file === next.file && source.block + count === next.block;
}
