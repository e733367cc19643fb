import type { OriginImage } from '@quarry/content';
import type { ImageRange, VerifiedBlock } from '@quarry/image';
import type { Abortable } from '@quarry/runtime';
import type { LimitedOrigin } from './limited-origin.ts';
import { mismatchError } from './verified-steps.ts';

/**
 * Origin access for an image whose manifest is known. Direct reads share origin requests with the background chunk
 * fetch.
 */
export interface KnownOrigin {
  /** See `readDirectly`. */
  read(range: ImageRange, options: Abortable): Promise<VerifiedBlock>;
}

export interface DirectReadDeps {
  readonly origin: LimitedOrigin;
  readonly image: OriginImage;
  /** Verifies the data against the manifest and caches it. If undefined, the origin's data is forwarded unverified. */
  readonly known: KnownOrigin | undefined;
  /**
   * Reports each increment of bytes received from the origin, including skipped bytes. Only called if `known` is
   * undefined.
   */
  readonly onBytes: (bytes: number) => void;
  /** Called when a block has arrived or the read has ended, so that the caller can call `take` again. */
  readonly onChange: () => void;
}

/** Reads blocks from the origin on demand, and stops at the first error. */
export class DirectRead {
  readonly #deps: DirectReadDeps;
  readonly #closing = new AbortController();
  readonly #blocks: AsyncGenerator<VerifiedBlock, void, undefined>;
  #block: VerifiedBlock | undefined;
  #isReading = false;
  #wantedAt = 0;
  /** Offset of the first byte that has not been received yet. */
  position: number;
  hasBytes = false;
  isQueued = false;
  isEnded = false;
  failure: { readonly error: unknown } | undefined;

  constructor(deps: DirectReadDeps, range: ImageRange) {
    this.#deps = deps;
    this.position = range.from;
    this.#blocks = deps.known ? this.#readKnown(deps.known, range) : this.#open(range);
  }

  /**
   * Returns the block containing byte `at` if it has arrived. Otherwise continues reading and discards earlier blocks.
   */
  take(at: number): VerifiedBlock | undefined {
    if (this.position > at) return this.#block;
    this.#wantedAt = at;
    if (!this.#isReading && !this.isEnded) void this.#readBlock();
    return undefined;
  }

  /** Whether the block containing byte `at` has already been discarded. */
  hasPassed(at: number): boolean {
    return (this.#block?.offset ?? 0) > at;
  }

  close(): void {
    this.#closing.abort(new Error('the download no longer needs data from Glance'));
    this.#blocks.return().catch(() => {}); // a running generator handles this call after its current step
  }

  async #readBlock(): Promise<void> {
    this.#isReading = true;
    try {
      const { value: block } = await this.#blocks.next();
      if (block) {
        this.#block = block;
        this.position = block.offset + block.length;
      } else this.isEnded = true;
    } catch (error) {
      this.failure = { error };
      this.isEnded = true;
    }
    this.#isReading = false;
    this.#deps.onChange();
  }

  async *#readKnown(known: KnownOrigin, { to }: ImageRange): AsyncGenerator<VerifiedBlock, void, undefined> {
    for (;;) yield await known.read({ from: this.#wantedAt, to }, this.#closing);
  }

  /**
   * Streams the range from the origin. Withholds the last block until the stream ends, because some origins report a
   * changed image only at that point.
   */
  async *#open({ from, to }: ImageRange): AsyncGenerator<VerifiedBlock, void, undefined> {
    const { origin, image, onBytes } = this.#deps;
    const count = (bytes: number): void => {
      this.hasBytes = true;
      onBytes(bytes);
    };
    const stream = origin.open(image, {
      offset: from,
      length: to - from,
      signal: this.#closing.signal,
      onSkip: async (bytes) => count(bytes),
      onQueued: (isQueued) => {
        this.isQueued = isQueued;
      },
    });
    let offset = from;
    let last: VerifiedBlock | undefined;
    for await (const bytes of stream) {
      count(bytes.length);
      const block = { offset, length: bytes.length, bytes };
      offset += bytes.length;
      if (offset > to) break;
      if (offset < to) yield block;
      else last ??= block;
    }
    if (offset === to && last) return yield last;
    throw mismatchError({ ref: image.ref, offset: from, expected: to - from, actual: offset - from });
  }
}
