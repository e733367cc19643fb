/** Reads a byte range of an image from a single Glance response. `resumable.ts` decides what follows a failure. */
import type { Readable } from 'node:stream';
import type { ByteRange, OriginImage } from '@quarry/content';
import type { Abortable, Clock } from '@quarry/runtime';
import { changedError, OriginError } from './options.ts';
import { readBody } from './read-body.ts';
import { httpStatus, statusError, type ResponseHead } from './status-error.ts';

export interface DataResponse extends ResponseHead {
  readonly body: Readable;
}

/** Access to one image in Glance, with either this process's account or a client's token. */
export interface GlanceAccess {
  readonly clock: Clock;
  /** The image's MD5 checksum, if Glance has one. */
  readonly checksum: string | undefined;
  /** Idle timeout of a response that another request can resume. */
  readonly stallMs: number;
  /** Idle timeout where a new request would gain nothing: before the first block, and without range support. */
  readonly idleTimeoutMs: number;
  /**
   * Requests the image data with the caller's credentials, and with a `Range` header if `range` is set. `dataBytes` is
   * the expected size of the body. The response may cover more than was requested.
   */
  request(range: string | undefined, dataBytes: number): Promise<DataResponse>;
  /** False once `onNoRange` has been called. */
  canRange(): boolean;
  onNoRange(): void;
}

export interface RangeOptions extends ByteRange, Abortable {
  /** Whether a store without range support may send the image from its first byte. */
  readonly maySkip: boolean;
  /** See `Origin.open`. */
  readonly onSkip: ((bytes: number) => Promise<void>) | undefined;
  /** Called for each buffer that is yielded in its entirety, and whose memory can therefore be reused afterward. */
  readonly onWhole?: (block: Uint8Array) => void;
}

/**
 * Yields exactly `length` bytes, or rejects with one of the errors of `Origin.open`. Returns whether the response's
 * checksum has confirmed the content, which matters because an image ID can be reused.
 */
export async function* readRange(
  access: GlanceAccess,
  image: OriginImage,
  options: RangeOptions,
): AsyncGenerator<Uint8Array, boolean, undefined> {
  const { clock, idleTimeoutMs } = access;
  const { offset, length, signal, onSkip } = options;
  if (length === 0) return true; // HTTP cannot express an empty range
  const what = `the data of Glance image ${image.ref}`;
  const response = await requestRange(access, image, options, what);
  try {
    const sent = rangeIn(response, image, options, what);
    const checksum = response.header('content-md5')?.toLowerCase();
    const isConfirmed = checksum !== undefined && access.checksum !== undefined;
    if (isConfirmed && checksum !== access.checksum) throw changedError(image);

    const stallMs = access.canRange() ? access.stallMs : idleTimeoutMs;
    const end = offset + length;
    const sentEnd = sent.offset + sent.length;
    let at = sent.offset;
    for await (const block of readBody(response.body, { clock, what, firstBlockMs: idleTimeoutMs, stallMs, signal })) {
      const start = at;
      at += block.length;
      if (at > sentEnd) throw sizeChanged(what, sent.length, at - sent.offset);
      const wanted = block.subarray(Math.max(0, offset - start), Math.max(0, end - start));
      if (wanted.length < block.length) await onSkip?.(block.length - wanted.length);
      else options.onWhole?.(block);
      if (wanted.length > 0) yield wanted.length === block.length ? block : wanted;
      if (at >= end && end < sentEnd) return isConfirmed;
    }
    if (at === sentEnd) return isConfirmed;
    const message = `${what}: the server sent only ${at - sent.offset} of ${sent.length} bytes`;
    throw new OriginError('ORIGIN_TRUNCATED', message, { canRetry: true });
  } finally {
    response.body.destroy();
  }
}

/** Falls back to the entire image if the store does not support ranges, as with Ceph, Swift and S3. */
async function requestRange(
  access: GlanceAccess,
  { ref, imageBytes }: OriginImage,
  { offset, length, maySkip }: RangeOptions,
  what: string,
): Promise<DataResponse> {
  if (length === imageBytes) return await access.request(undefined, imageBytes);
  if (access.canRange()) {
    const response = await access.request(`bytes=${offset}-${offset + length - 1}`, length);
    // Glance responds with 400 if its store does not support ranges, and a proxy may drop the header.
    if (response.status !== httpStatus.badRequest && response.status !== httpStatus.ok) return response;
    access.onNoRange();
    if (response.status === httpStatus.ok && maySkip) return response;
    response.body.destroy();
  }
  if (maySkip) return await access.request(undefined, imageBytes);
  const message = `${what}: the server does not support range requests, and reaching the requested range would mean discarding ${offset} bytes`;
  throw new OriginError('ORIGIN_NO_RANGE', message, { details: { ref, offset } });
}

/** Returns the range of the image that a response contains, after checking that it covers `wanted`. */
function rangeIn(response: ResponseHead, { ref, imageBytes }: OriginImage, wanted: ByteRange, what: string): ByteRange {
  const bad = (why: string): OriginError =>
    new OriginError('ORIGIN_BAD_RESPONSE', `${what}: ${why}`, { details: { ref } });
  const isPart = response.status === httpStatus.partialContent;
  if (!isPart && response.status !== httpStatus.ok) throw statusError(response, what, { ref });
  const encoding = response.header('content-encoding') ?? 'identity';
  if (encoding !== 'identity')
    throw bad(`the server compressed the response (${encoding}). Disable compression for images`);
  const header = isPart ? (response.header('content-range') ?? '') : `bytes 0-${imageBytes - 1}/*`;
  const [, first, last, total = '*'] = /^bytes (\d+)-(\d+)\/(\d+|\*)$/.exec(header) ?? [];
  if (total !== '*' && Number(total) !== imageBytes) throw sizeChanged(what, imageBytes, Number(total));
  const isCovered = Number(first) <= wanted.offset && Number(last) >= wanted.offset + wanted.length - 1;
  if (!isCovered)
    throw bad(`requested ${wanted.length} bytes at offset ${wanted.offset}, but received ${JSON.stringify(header)}`);
  const length = Number(last) - Number(first) + 1;
  const declaredBytes = Number(response.header('content-length') ?? length);
  if (declaredBytes !== length) throw sizeChanged(what, length, declaredBytes);
  return { offset: Number(first), length };
}

function sizeChanged(what: string, expected: number, actual: number): OriginError {
  const message = `${what}: its size changed from ${expected} to ${actual} bytes`;
  return new OriginError('ORIGIN_CHANGED', message, { details: { expected, actual } });
}
