import type { ImageRange } from '@quarry/image';
import type { Abortable } from '@quarry/runtime';
import { nextReceived, rangeToRequest, shouldBeLast, shouldJump, type RequestHistory } from './decide-request.ts';
import { OriginRequest, type OriginRequestDeps } from './origin-request.ts';

/** Reads ranges of an image from its origin, one at a time. Ranges that are read in file order can share a request. */
export class OriginCursor {
  readonly #deps: OriginRequestDeps;
  #request: OriginRequest | undefined;
  /** The request history, excluding the current request. */
  #earlier: RequestHistory = { hasRanges: undefined, waitedMs: 0, received: [] };

  constructor(deps: OriginRequestDeps) {
    this.#deps = deps;
  }

  get canRange(): boolean {
    return this.#deps.reader.canRange(this.#deps.image);
  }

  get isReading(): boolean {
    return this.#request?.isReading === true;
  }

  /** Whether a read is waiting on the origin rate limit. */
  get isQueued(): boolean {
    return this.isReading && this.#request?.isQueued === true;
  }

  /** The range that can still be read without sending a new request. */
  get rest(): ImageRange | undefined {
    const request = this.#request;
    return request && !request.isClosed ? { from: request.position, to: request.range.to } : undefined;
  }

  /** Returns the offset of the first byte that the origin would send in order to serve this range. */
  startFor(range: ImageRange): number {
    return this.#requestFor(range)?.position ?? (shouldBeLast(this.#history(), range.from) ? 0 : range.from);
  }

  /**
   * Returns the offset at which a read starting at `from` must stop so that the origin does not send any byte twice.
   */
  endFor(from: number): number {
    return this.#requestFor({ from, to: from + 1 })?.range.to ?? nextReceived(this.#history(), from);
  }

  /**
   * Reads a range, reusing the open request if possible. If a new request is needed, `findEnd` is called and must
   * return the end offset of the data that the caller will read next.
   * @throws the errors of `OriginRequest.read`; ORIGIN_NO_RANGE once, after which the caller retries
   */
  async read(range: ImageRange, findEnd: () => number | Promise<number>, { signal }: Abortable): Promise<Uint8Array> {
    const current = this.#requestFor(range);
    const to = current ? range.to : await findEnd();
    signal.throwIfAborted();
    return await (current ?? this.#send(range, to)).read(range, { signal });
  }

  /** See `OriginRequest.pause`. */
  pause(): void {
    this.#request?.pause();
  }

  close(): void {
    this.#request?.close();
  }

  #requestFor({ from, to }: ImageRange): OriginRequest | undefined {
    const request = this.#request;
    if (!request || request.isClosed || from < request.position || to > request.range.to) return undefined;
    const isJump = from > request.receivedTo && shouldJump(this.#history(), request.receivedTo, from);
    return isJump ? undefined : request;
  }

  #send(range: ImageRange, neededTo: number): OriginRequest {
    const { imageBytes } = this.#deps.image;
    this.close();
    this.#earlier = this.#history();
    const { from, to } = rangeToRequest(this.#earlier, { from: range.from, to: neededTo }, imageBytes);
    this.#request = new OriginRequest(this.#deps, { from, to: Math.max(to, range.to) });
    return this.#request;
  }

  #history(): RequestHistory {
    const { hasRanges, waitedMs, received } = this.#earlier;
    const request = this.#request;
    if (!this.canRange) return { ...this.#earlier, hasRanges: false };
    if (request?.firstByteMs === undefined) return this.#earlier;
    const { from, to } = request.range;
    return {
      hasRanges: to - from < this.#deps.image.imageBytes || hasRanges,
      waitedMs: waitedMs + request.firstByteMs,
      received: [...received, { from, to: request.receivedTo }],
    };
  }
}
