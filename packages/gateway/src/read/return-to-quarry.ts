import type { HandlerDeps } from '../exchange.ts';
import { checkBlock, nextBlock, openQuarrySource, type ByteSource, type WantedBytes } from './byte-source.ts';

/**
 * Checks, while a download is read from Glance, whether Quarry can continue it. A short gap often makes many hosts turn
 * to Glance at once. Without this check they would read the rest of the image from Glance, although its pieces are on
 * their own disks seconds later.
 */
export interface ReturnToQuarry {
  /** Hands over the source and its block at byte `at` of the download. Undefined while Quarry is behind. */
  take(at: number): { readonly source: ByteSource; readonly block: Uint8Array } | undefined;
  /** Stops the checks, and ends a source that was not taken. */
  close(): void;
}

interface Offer {
  readonly source: ByteSource;
  readonly block: Uint8Array;
  /** Position of the block in the download. */
  readonly at: number;
  /** Called when the block was taken or is no longer needed. */
  readonly passed: () => void;
}

/**
 * `position`: bytes of the download sent so far. Quarry is asked every `returnMs`, and takes over when it is ahead of
 * Glance.
 */
export function createReturnToQuarry(
  { images, clock, numbers }: Pick<HandlerDeps, 'images' | 'clock' | 'numbers'>,
  wanted: WantedBytes,
  position: () => number,
): ReturnToQuarry {
  const closing = new AbortController();
  const signal = AbortSignal.any([wanted.signal, closing.signal]);
  let offer: Offer | undefined;
  let isTaken = false;

  /** Resolves when the source was taken. */
  const follow = async (source: ByteSource, from: number): Promise<void> => {
    for (let at = from; ; ) {
      const next = await nextBlock(source, clock, numbers.switchMs, signal);
      checkBlock(next, 'quarry', { at, length: wanted.length });
      const block = next.value;
      if (at + block.length > position()) {
        await new Promise<void>((passed) => {
          offer = { source, block, at, passed };
        });
        if (isTaken) return;
        signal.throwIfAborted();
      }
      at += block.length;
      source.recycle?.(block);
    }
  };
  const look = async (): Promise<void> => {
    while (!isTaken) {
      await clock.sleep(numbers.returnMs, { signal });
      const from = position();
      let source: ByteSource | undefined;
      try {
        const rest = { ...wanted, offset: wanted.offset + from, length: wanted.length - from };
        source = await openQuarrySource(images, rest, signal);
        // A source that is verified only at its end must not continue a download from Glance.
        if (source && source.isProvenLast !== true) await follow(source, from);
      } catch {
        signal.throwIfAborted(); // after any other error, Quarry is asked again later
      } finally {
        if (!isTaken) source?.end(new Error('Glance continues'));
      }
    }
  };
  look().catch(() => {});

  return {
    take(at) {
      if (!offer) return undefined;
      const { source, block, at: begin, passed } = offer;
      offer = undefined;
      const isAhead = at < begin + block.length;
      isTaken = isAhead;
      passed();
      if (!isAhead) return undefined;
      if (at === begin) return { source, block };
      const rest = block.slice(at - begin); // a copy, because the whole block is recycled
      source.recycle?.(block);
      return { source, block: rest };
    },
    close() {
      closing.abort(new Error('the download has ended'));
      offer?.passed();
      offer = undefined;
    },
  };
}
