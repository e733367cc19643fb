import type { ImageRef, OriginImage } from '@quarry/content';
import { decompressed, errorCode, isCompression, withShortStrings } from '@quarry/runtime';
import { httpStatus, statusError, type HttpResponse } from './http-client.ts';
import type { CheckedRange } from './image-file.ts';
import { originDefaults, OriginError } from './options.ts';

/** Remembers, per image, whether the origin supports range requests. */
export interface RangeMemory {
  /** Returns whether range requests work for the image, or undefined if that is not known yet. */
  find(ref: ImageRef): boolean | undefined;
  learn(ref: ImageRef, hasRanges: boolean): void;
}

export interface BodySource {
  readonly image: OriginImage;
  readonly what: string;
  readonly ranges: RangeMemory;
  /** Whether to attempt a range request. */
  readonly canRange: boolean;
  readonly maxDiscardBytes: number;
  /** See `Origin.open`. */
  readonly onSkip?: ((bytes: number) => Promise<void>) | undefined;
  /** Requests the image data. `dataBytes` is the expected size of the response body. */
  request(headers: Readonly<Record<string, string>>, dataBytes: number): Promise<HttpResponse>;
  /** Throws ORIGIN_CHANGED if the response headers indicate a different version of the image. */
  check(response: HttpResponse): void;
}

/**
 * Reads a byte range over HTTP. If the origin does not support ranges, requests the entire image and discards the data
 * before the range, up to a limit. Yields exactly `length` bytes, or rejects.
 */
export async function* readBody(
  source: BodySource,
  { offset, length, isWhole }: CheckedRange,
): AsyncGenerator<Uint8Array, void, undefined> {
  if (length === 0) return; // HTTP cannot express an empty range
  const { image, what, ranges } = source;
  let response: HttpResponse | undefined;
  if (!isWhole && source.canRange) {
    response = await source.request({ range: `bytes=${offset}-${offset + length - 1}` }, length);
    if (response.status === httpStatus.partialContent) {
      await checked(response, () => checkContentRange(source, response as HttpResponse, offset, length));
      ranges.learn(image.ref, true);
      return yield* exactly(response, what, { offset: 0, length, imageBytes: length });
    }
    if (response.status === httpStatus.ok) ranges.learn(image.ref, false);
    else if (response.status === httpStatus.badRequest) {
      // Glance responds to a range request with 400 if its store does not support ranges.
      ranges.learn(image.ref, false);
      await response.discard();
      response = undefined;
    }
  }
  const maySkip = offset <= source.maxDiscardBytes || (!source.canRange && source.onSkip !== undefined);
  if (!maySkip && (!response || response.status === httpStatus.ok)) {
    await response?.discard();
    const message = `${what}: the server does not support range requests, and reaching the requested range would mean discarding ${offset} bytes`;
    throw new OriginError('ORIGIN_NO_RANGE', message, { details: { ref: image.ref, offset } });
  }
  response ??= await source.request({}, image.imageBytes);
  if (response.status !== httpStatus.ok) throw await failed(response, what, { ref: image.ref });
  await checked(response, () => checkWhole(source, response as HttpResponse));
  yield* exactly(response, what, { offset, length, imageBytes: image.imageBytes }, source.onSkip);
}

/** Returns the error for an unsuccessful response, and discards the body so that the connection can be reused. */
export async function failed(
  response: HttpResponse,
  what: string,
  details: Readonly<Record<string, unknown>>,
): Promise<OriginError> {
  const requestId = response.header('x-openstack-request-id');
  await response.discard();
  return statusError(response.status, what, { ...details, ...(requestId !== undefined && { requestId }) });
}

export function createRangeMemory(): RangeMemory {
  const known = new Map<ImageRef, boolean>();
  return {
    find: (ref) => known.get(ref),
    learn(ref, hasRanges) {
      known.delete(ref);
      known.set(ref, hasRanges);
      if (known.size <= originDefaults.maxKnownImages) return;
      for (const oldest of known.keys()) return void known.delete(oldest);
    },
  };
}

async function checked(response: HttpResponse, check: () => void): Promise<void> {
  try {
    check();
  } catch (error) {
    await response.discard();
    throw error;
  }
}

function checkContentRange(source: BodySource, response: HttpResponse, offset: number, length: number): void {
  const { image, what } = source;
  checkEncoding(source, response);
  const answered = response.header('content-range') ?? '';
  const [, first, last, total] = /^bytes (\d+)-(\d+)\/(\d+|\*)$/.exec(answered) ?? [];
  if (total !== undefined && total !== '*' && Number(total) !== image.imageBytes)
    throw sizeChanged(source, Number(total));
  if (Number(first) !== offset || Number(last) !== offset + length - 1) {
    const message = `${what}: requested ${length} bytes at offset ${offset}, but the server sent ${JSON.stringify(answered)}`;
    throw new OriginError('ORIGIN_BAD_RESPONSE', message, { details: { ref: image.ref, offset, length, answered } });
  }
  source.check(response);
}

function checkWhole(source: BodySource, response: HttpResponse): void {
  checkEncoding(source, response);
  const declared = response.header('content-length');
  if (declared !== undefined && Number(declared) !== source.image.imageBytes)
    throw sizeChanged(source, Number(declared));
  source.check(response);
}

function checkEncoding({ image, what }: BodySource, response: HttpResponse): void {
  const encoding = response.header('content-encoding') ?? 'identity';
  if (encoding === 'identity') return;
  const message = `${what}: the server compressed the response (${encoding}). Disable compression for images`;
  throw new OriginError('ORIGIN_BAD_RESPONSE', message, { details: { ref: image.ref, encoding } });
}

function sizeChanged({ image, what }: BodySource, actual: number): OriginError {
  const message = `${what}: its size changed from ${image.imageBytes} to ${actual} bytes`;
  return new OriginError('ORIGIN_CHANGED', message, {
    details: { ref: image.ref, expected: image.imageBytes, actual },
  });
}

/**
 * Yields `length` bytes starting at `offset` from a body of `imageBytes` bytes. If the range extends to the end of the
 * image, also waits for the body to end.
 */
async function* exactly(
  response: HttpResponse,
  what: string,
  { offset, length, imageBytes }: { readonly offset: number; readonly length: number; readonly imageBytes: number },
  onSkip?: BodySource['onSkip'],
): AsyncGenerator<Uint8Array, void, undefined> {
  const end = offset + length;
  let at = 0;
  for await (const buffer of response.read()) {
    const start = at;
    at += buffer.length;
    if (at > imageBytes) {
      const message = `${what}: the server sent more than the expected ${imageBytes} bytes`;
      throw new OriginError('ORIGIN_CHANGED', message, { details: { expected: imageBytes } });
    }
    const wanted = buffer.subarray(Math.max(0, offset - start), Math.max(0, end - start));
    if (wanted.length < buffer.length) await onSkip?.(buffer.length - wanted.length);
    if (wanted.length > 0) yield wanted;
    if (at >= end && end < imageBytes) return;
  }
  if (at < imageBytes) {
    const message = `${what}: the server sent only ${at} of ${imageBytes} bytes`;
    throw new OriginError('ORIGIN_TRUNCATED', message, {
      details: { expected: imageBytes, actual: at },
      canRetry: true,
    });
  }
}

/** Decompresses a response from a proxy that ignores `Accept-Encoding: identity`. */
export function plain(response: HttpResponse, what: string): HttpResponse {
  const encoding = response.header('content-encoding');
  if (!isCompression(encoding)) return response;
  return {
    ...response,
    header: (name) => (name === 'content-encoding' || name === 'content-length' ? undefined : response.header(name)),
    async *read() {
      try {
        yield* decompressed(response.read(), encoding);
      } catch (cause) {
        if (!/^(Z_|ERR__ERROR_)/.test(errorCode(cause) ?? '')) throw cause;
        const message = `${what}: the compressed response is incomplete or corrupt`;
        throw new OriginError('ORIGIN_TRUNCATED', message, { cause, canRetry: true });
      }
    },
  };
}

/**
 * Reads a JSON response body. `server` is the service that was expected to respond, for the error message.
 * @throws OriginError ORIGIN_BAD_RESPONSE
 */
export async function readJson(response: HttpResponse, what: string, server: 'Glance' | 'Keystone'): Promise<unknown> {
  const { maxMetadataBytes } = originDefaults;
  const bad = (why: string, cause?: unknown): OriginError =>
    new OriginError('ORIGIN_BAD_RESPONSE', `${what}: ${why}. Check that the URL points to ${server}`, { cause });
  const parts: Uint8Array[] = [];
  let bytes = 0;
  for await (const part of withShortStrings(plain(response, what).read())) {
    bytes += part.length;
    if (bytes > maxMetadataBytes) throw bad(`the response is larger than ${maxMetadataBytes} bytes`);
    parts.push(part);
  }
  try {
    return JSON.parse(Buffer.concat(parts).toString('utf8'));
  } catch (cause) {
    throw bad('the response is not JSON', cause);
  }
}
