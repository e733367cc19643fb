import { limits, type ImageRef } from '@quarry/content';
import { copyBytes, messageOf, recycleBlock } from '@quarry/runtime';
import type { BufferPool } from '@quarry/runtime';
import { ImageError } from '../image-error.ts';
import { imageDefaults } from '../options.ts';
import { shareOf } from './ingest-share.ts';

/** The data of an entire image, and the pool to which its buffers are returned. */
export interface SourceBytes {
  readonly ref: ImageRef;
  readonly bytes: AsyncIterable<Uint8Array>;
  readonly pool?: BufferPool | undefined;
}

/**
 * Reads the source in large blocks. The first block is large enough to choose the chunker.
 * @throws ImageError IMAGE_SOURCE_FAILED; the signal's reason
 */
export async function* sourceBlocks(
  source: SourceBytes,
  pool: BufferPool,
  signal: AbortSignal | undefined,
): AsyncGenerator<Uint8Array, void, undefined> {
  const ahead = readAhead(source.bytes, { maxBytes: imageDefaults.maxReadAheadBytes, signal });
  const onCopied = (buffer: Uint8Array): void => {
    if (!recycleBlock(buffer)) source.pool?.give(buffer);
  };
  let head: Uint8Array[] | undefined = [];
  let headBytes = 0;
  try {
    for await (const block of gatherBlocks(ahead, pool, onCopied)) {
      if (!head) {
        yield block;
        continue;
      }
      head.push(block);
      headBytes += block.length;
      if (headBytes < limits.chunkerHeadBytes) continue;
      yield joined(head);
      head = undefined;
    }
    if (head && headBytes > 0) yield joined(head);
  } catch (cause) {
    if (signal?.aborted) throw signal.reason;
    throw new ImageError('IMAGE_SOURCE_FAILED', `cannot read image ${source.ref}: ${messageOf(cause)}`, {
      cause,
      details: { ref: source.ref },
      canRetry: true,
    });
  }
}

function joined(blocks: readonly Uint8Array[]): Uint8Array {
  const [only] = blocks;
  return only && blocks.length === 1 ? only : Buffer.concat(blocks);
}

/**
 * Coalesces a source's small buffers into blocks of the pool's buffer size, because the network delivers 16 KiB at a
 * time and each block has a CPU cost in later stages. Buffers of at least half a block are passed through without
 * copying.
 */
export async function* gatherBlocks(
  source: AsyncIterable<Uint8Array>,
  pool: BufferPool,
  onCopied: (buffer: Uint8Array) => void,
): AsyncGenerator<Uint8Array, void, undefined> {
  const { bufferBytes } = pool;
  let block: Uint8Array | undefined;
  let filled = 0;
  for await (const buffer of source) {
    if (buffer.length >= bufferBytes / 2) {
      if (block) yield block.subarray(0, filled);
      block = undefined;
      yield buffer;
      continue;
    }
    for (let at = 0; at < buffer.length;) {
      if (!block) {
        block = pool.take();
        filled = 0;
      }
      const count = Math.min(bufferBytes - filled, buffer.length - at);
      copyBytes(buffer.subarray(at, at + count), block, filled);
      filled += count;
      at += count;
      if (filled < bufferBytes) continue;
      yield block;
      block = undefined;
    }
    onCopied(buffer);
  }
  if (block) yield block.subarray(0, filled);
}

/**
 * Reads ahead from a source while the consumer is busy, buffering up to `maxBytes`. Buffers are yielded unchanged and
 * in order, and an error is thrown only after all data that preceded it. If the consumer stops early, the source's
 * `return` is called but not awaited, because it would never settle for a source that hangs in `next`.
 */
export async function* readAhead(
  source: AsyncIterable<Uint8Array>,
  options: { readonly maxBytes: number; readonly signal?: AbortSignal | undefined },
): AsyncGenerator<Uint8Array, void, undefined> {
  const { maxBytes, signal } = options;
  const iterator = source[Symbol.asyncIterator]();
  const ready: Uint8Array[] = [];
  let readyBytes = 0;
  let isReading = false;
  let isOver = false;
  let failure: { readonly error: unknown } | undefined;
  let wake: (() => void) | undefined;
  const readOne = async (): Promise<void> => {
    isReading = true;
    try {
      const { done, value } = await iterator.next();
      if (done === true) isOver = true;
      else {
        ready.push(value);
        readyBytes += value.length;
      }
    } catch (error) {
      failure = { error };
    }
    isReading = false;
    readOn();
    wake?.();
  };
  const readOn = (): void => {
    if (!isReading && !isOver && !failure && !signal?.aborted && readyBytes < shareOf(maxBytes, 1)) void readOne();
  };
  const onAbort = (): void => wake?.();
  signal?.addEventListener('abort', onAbort, { once: true });
  try {
    for (;;) {
      signal?.throwIfAborted();
      readOn();
      const next = ready.shift();
      if (next) {
        readyBytes -= next.length;
        readOn();
        yield next;
      } else if (failure) throw failure.error;
      else if (isOver) return;
      else await new Promise<void>((resolve) => (wake = resolve));
    }
  } finally {
    signal?.removeEventListener('abort', onAbort);
    const isUnfinished = !isOver && !failure;
    isOver = true;
    // Ignore errors, because no more data is needed from the source.
    if (isUnfinished) void Promise.resolve(iterator.return?.()).catch(() => {});
  }
}

/**
 * A source that can be closed before it has been read, so that its producer does not wait indefinitely for a reader.
 */
export interface EndableSource extends AsyncIterable<Uint8Array> {
  /** Closes the source. Does nothing once reading has started, because closing is then the reader's responsibility. */
  end(): void;
}

export function makeEndable(source: AsyncIterable<Uint8Array>): EndableSource {
  let hasBegun = false;
  const begin = (): AsyncIterator<Uint8Array> => {
    hasBegun = true;
    return source[Symbol.asyncIterator]();
  };
  return {
    [Symbol.asyncIterator]: begin,
    end() {
      if (!hasBegun) void Promise.resolve(begin().return?.()).catch(() => {}); // the source's data is not needed
    },
  };
}
