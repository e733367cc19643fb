/**
 * Implements a single read of an `ImageFile`: takes each block from the cache, waiting for it to arrive if necessary.
 */
import type { PackId, PackCache } from '@quarry/content';
import { ImageError, imageDefaults } from '@quarry/image';
import type { ImageRange } from '@quarry/image';
import { errorCode, messageOf, unlessAborted, type Abortable } from '@quarry/runtime';

export interface RangeReadDeps<Block> {
  readonly cache: Pick<PackCache, 'onPresent'>;
  readonly packs: ReadonlySet<PackId>;
  /**
   * Reads a block from the start of `range`, possibly continuing into the `following` ranges. Returns undefined if the
   * required chunks are not cached. Rejects with IMAGE_CHUNK_BAD if the first 1 MiB contains corrupt chunks, which are
   * then removed from the cache.
   */
  readonly readBlock: (range: ImageRange, following: Iterable<ImageRange>) => Promise<Block | undefined>;
  /** Resolves when the chunks of the ranges are in the cache. */
  readonly fetch: (ranges: readonly ImageRange[], options: Abortable) => Promise<unknown>;
}

export interface RangeReadOptions extends Abortable {
  /** Whether some chunks are not cached, in which case the fetch starts before the reader reaches them. */
  readonly isMiss: boolean;
  /** See `ReadOptions.isFilled`. */
  readonly isFilled: boolean;
}

type FetchState = { readonly name: 'none' | 'running' } | { readonly name: 'failed'; readonly error: unknown };

/** Maximum fetches per block. The second fetch covers a chunk that was lost after the first fetch was planned. */
const MAX_FETCHES = 2;

/** Yields the blocks of the ranges in order. The generator does not finish until its fetch has stopped. */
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
    for (let fetches = 0; ;) {
      signal.throwIfAborted();
      const changed = new Promise<void>((resolve) => (wake = resolve));
      const stateBefore = state;
      const block = await readOrRepair(deps, range, rangesFrom(ranges, index + 1), { signal });
      if (block) return block;
      if (stateBefore.name === 'failed') throw stateBefore.error;
      if (stateBefore.name === 'none' && !options.isFilled) {
        fetches += 1;
        if (fetches > MAX_FETCHES) throw repeatedLossError(range.from);
        beginFetch([range, ...ranges.slice(index + 1)]);
      }
      await unlessAborted(changed, { signal });
    }
  };

  const stopListening = deps.cache.onPresent((pack) => deps.packs.has(pack) && wake());
  signal.addEventListener('abort', stopListening);
  try {
    if (options.isMiss && !options.isFilled) beginFetch(ranges);
    /** Number of bytes yielded so far, counted from the start of the current range. */
    let doneBytes = 0;
    for (const [index, { from, to }] of ranges.entries()) {
      while (from + doneBytes < to) {
        const block = await nextBlock({ from: from + doneBytes, to }, index);
        doneBytes += block.length;
        yield block;
      }
      doneBytes -= to - from;
    }
    // Wait for the fetch, which reports its final byte counts shortly after the last chunk becomes readable.
    await fetching;
  } finally {
    stopListening();
    ending.abort(ENDED);
    await fetching;
  }
}

/** A lazy alternative to `slice`, which avoids copying the ranges that a block never reaches. */
function* rangesFrom(ranges: readonly ImageRange[], first: number): Generator<ImageRange> {
  for (let index = first; index < ranges.length; index += 1) yield ranges[index] as ImageRange;
}

/** Shared abort reason. The default reason would capture a stack trace for every read. */
const ENDED = new Error('the read has finished');

/** Reads a block, refetching corrupt chunks once. If they are corrupt again, the problem is on this host. */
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
      const message = `the cache contains corrupt data, and downloading it again failed: ${messageOf(cause)}`;
      throw new ImageError('IMAGE_CHUNK_BAD', message, { details: { offset: range.from }, cause, canRetry: true });
    });
    return await readBlock(block, []);
  }
}

function repeatedLossError(offset: number): ImageError {
  const message = `the cache loses byte ${offset} of the image after every download. Check the cache disk`;
  return new ImageError('IMAGE_CHUNK_BAD', message, { details: { offset }, canRetry: true });
}
