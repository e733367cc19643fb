/** One read of an `ImageFile`: it takes the next block from the cache, or waits until that block has arrived. */
import type { PackId, PackCache } from '@quarry/content';
import { ImageError, imageDefaults } from '@quarry/image';
import type { ImageRange } from '@quarry/image';
import { errorCode, messageOf, unlessAborted, type Abortable } from '@quarry/runtime';

export interface RangeReadDeps<Block> {
  readonly cache: Pick<PackCache, 'onPresent'>;
  readonly packs: ReadonlySet<PackId>;
  /**
   * Reads the start of `range`, and may go on into the `following` ranges. Undefined if it needs absent chunks.
   * Rejects with IMAGE_CHUNK_BAD if the first 1 MiB has damaged chunks, which are absent afterwards.
   */
  readonly readBlock: (range: ImageRange, following: Iterable<ImageRange>) => Promise<Block | undefined>;
  /** Resolves when the chunks of the ranges are in the cache. */
  readonly fetch: (ranges: readonly ImageRange[], options: Abortable) => Promise<unknown>;
}

export interface RangeReadOptions extends Abortable {
  /** Whether chunks are missing, so that the fetch should begin before the reader reaches them. */
  readonly isMiss: boolean;
  /** See `ReadOptions.isFilled`. */
  readonly isFilled: boolean;
}

type FetchState = { readonly name: 'none' | 'running' } | { readonly name: 'failed'; readonly error: unknown };

/** A second fetch for one block covers a chunk that was lost after the first one had been planned. */
const MAX_FETCHES = 2;

/** Yields the blocks of the ranges in order. When it ends, its fetch has ended too. */
export async function* readRanges<Block extends { readonly length: number }>(
  deps: RangeReadDeps<Block>,
  ranges: readonly ImageRange[],
  options: RangeReadOptions,
): AsyncGenerator<Block, void, undefined> {
  const ending = new AbortController();
  const signal = AbortSignal.any([options.signal, ending.signal]);
  let wake = (): void => {};
  let state: FetchState = { name: 'none' };
  let fetching: Promise<void> = Promise.resolve();

  const beginFetch = (rest: readonly ImageRange[]): void => {
    const end = (next: FetchState): void => {
      state = next;
      wake();
    };
    state = { name: 'running' };
    fetching = deps.fetch(rest, { signal }).then(
      () => end({ name: 'none' }),
      (error: unknown) => end({ name: 'failed', error }),
    );
  };
  const nextBlock = async (range: ImageRange, index: number): Promise<Block> => {
    for (let fetches = 0; ; ) {
      signal.throwIfAborted();
      const changed = new Promise<void>((resolve) => (wake = resolve));
      const stateBefore = state;
      const block = await readOrRepair(deps, range, rangesFrom(ranges, index + 1), { signal });
      if (block) return block;
      if (stateBefore.name === 'failed') throw stateBefore.error;
      if (stateBefore.name === 'none' && !options.isFilled) {
        fetches += 1;
        if (fetches > MAX_FETCHES) throw keepsLosing(range.from);
        beginFetch([range, ...ranges.slice(index + 1)]);
      }
      await unlessAborted(changed, { signal });
    }
  };

  const stopListening = deps.cache.onPresent((pack) => deps.packs.has(pack) && wake());
  signal.addEventListener('abort', stopListening);
  try {
    if (options.isMiss && !options.isFilled) beginFetch(ranges);
    /** The bytes that were yielded, counted from the start of the current range. */
    let doneBytes = 0;
    for (const [index, { from, to }] of ranges.entries()) {
      while (from + doneBytes < to) {
        const block = await nextBlock({ from: from + doneBytes, to }, index);
        doneBytes += block.length;
        yield block;
      }
      doneBytes -= to - from;
    }
    // The fetch reports its last counts a moment after the last chunk is present.
    await fetching;
  } finally {
    stopListening();
    ending.abort(ENDED);
    await fetching;
  }
}

/** Unlike `slice`, this costs nothing for the ranges that a block does not reach. */
function* rangesFrom(ranges: readonly ImageRange[], first: number): Generator<ImageRange> {
  for (let index = first; index < ranges.length; index += 1) yield ranges[index] as ImageRange;
}

/** The reason for all aborts. The default reason would record a stack trace for each read. */
const ENDED = new Error('the read has ended');

/** Fetches damaged chunks again, once. A second bad copy means that this host is at fault. */
async function readOrRepair<Block>(
  { readBlock, fetch }: RangeReadDeps<Block>,
  range: ImageRange,
  following: Iterable<ImageRange>,
  { signal }: Abortable,
): Promise<Block | undefined> {
  try {
    return await readBlock(range, following);
  } catch (error) {
    if (errorCode(error) !== 'IMAGE_CHUNK_BAD') throw error;
    const block = { from: range.from, to: Math.min(range.to, range.from + imageDefaults.stepBytes) };
    await fetch([block], { signal }).catch((cause: unknown) => {
      signal.throwIfAborted();
      const message = `the cache has damaged data, and its download has failed: ${messageOf(cause)}`;
      throw new ImageError('IMAGE_CHUNK_BAD', message, { details: { offset: range.from }, cause, canRetry: true });
    });
    return await readBlock(block, []);
  }
}

function keepsLosing(offset: number): ImageError {
  const message = `the cache loses byte ${offset} of the image after each download. Check its disk`;
  return new ImageError('IMAGE_CHUNK_BAD', message, { details: { offset }, canRetry: true });
}
