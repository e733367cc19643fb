import type { ByteRange } from '@quarry/content';
import { CodedError, errorCode, isCodedError, messageOf, recycleBlock } from '@quarry/runtime';
import type { Exchange, HandlerDeps } from '../exchange.ts';
import { requestFromGlance } from '../forward.ts';
import { GatewayError } from '../gateway-error.ts';
import { boundImage, isSameContent, showImage } from '../glance/image-metadata.ts';
import type { UpstreamResponse } from '../glance/upstream-messages.ts';
import { endToEndHeaders } from '../headers.ts';
import type { GlanceOrigin } from '../ports.ts';
import { freeBuffer } from '../tee.ts';
import { isEncoded, isExpected, type AllowedRead } from './decide-read.ts';
import type { ReservedResponse } from './reserved-response.ts';

/** An origin that reads one image from Glance, using the headers of the client that requested it. */
export interface CallersOrigin extends GlanceOrigin {
  /** The client's token, which is used to share the read rate limit fairly between clients. */
  readonly caller: string | undefined;
  /** Glance's response to the client's original request, if that request was forwarded. */
  firstResponse(): UpstreamResponse | undefined;
  /** Reuses or frees a buffer that was received from Glance. Other buffers are ignored. */
  recycle(bytes: Uint8Array): void;
}

type RequestedPart = ByteRange & { readonly isToEnd: boolean };

/** A response whose body starts `skipBytes` before the requested range. */
interface Opened {
  readonly answer: UpstreamResponse;
  readonly skipBytes: number;
}

/**
 * The download fails once this many full-image responses have been interrupted without getting further than an earlier
 * attempt. Without range requests, it also fails once the interrupted responses add up to the size of the image.
 */
const MAX_WASTED_RESPONSES = 2;
/** A series of range requests fetches the image's metadata at most once in this interval. */
const RECHECK_MS = 60_000;

/**
 * Creates the origin for one download. Failed reads reject with a GatewayError, with `canRetry` set if a later attempt
 * could succeed.
 */
export function createCallersOrigin(
  deps: HandlerDeps,
  exchange: Exchange,
  allowed: AllowedRead,
  reserved: ReservedResponse,
): CallersOrigin {
  const received = new WeakSet<Uint8Array>();
  let firstResponse: UpstreamResponse | undefined;
  let canRange = true;
  let checkedAtMs = -Infinity;
  // These counters are shared by a preparation and the download that follows it.
  const breaks = { furthestBytes: 0, wastedResponses: 0, totalBytes: 0 };

  const requestFirst = async (requesting: Exchange): Promise<Opened> => {
    const answer = await requestFromGlance(deps, requesting, { dataBytes: allowed.range.length, isAuthorized: true });
    if (isExpected(answer, allowed)) {
      firstResponse = answer;
      return { answer, skipBytes: 0 };
    }
    deps.upstream.discardResponse(answer);
    throw refused(answer.status, allowed);
  };
  const requestLater = async (requesting: Exchange, range: RequestedPart): Promise<Opened | undefined> => {
    if (deps.clock.now() - checkedAtMs >= RECHECK_MS) {
      await checkUnchanged(deps, requesting, allowed);
      checkedAtMs = deps.clock.now();
    }
    return await requestRange(deps, requesting, allowed, range);
  };
  const query = async (range: ByteRange, signal: AbortSignal): Promise<Opened> => {
    const isToEnd = range.offset + range.length >= allowed.range.offset + allowed.range.length;
    const isAsRequested = range.offset === allowed.range.offset && range.length === allowed.range.length;
    const requesting = { ...exchange, signal };
    let opened: Opened | undefined;
    try {
      opened = await (isAsRequested && !exchange.response.headersSent
        ? requestFirst(requesting)
        : requestLater(requesting, { ...range, isToEnd }));
      if (opened && isToEnd) reserved.noteOwnResponse(opened.answer);
      if (opened && (opened.answer.status === 206 || range.length === allowed.image.imageBytes)) return opened;
    } catch (error) {
      if (!(error instanceof GatewayError) || error.details.status !== 401) throw error;
      opened = isToEnd ? await reserved.take(range) : undefined; // 401: the token has expired
      if (isToEnd && !opened) throw error;
    }
    // Range requests no longer work: Glance either ignores the range or rejects the expired token. This response is
    // therefore usable only if the read extends to the end of the download.
    canRange = false;
    if (opened && isToEnd) return opened;
    opened?.answer.body.destroy();
    throw new CodedError('ORIGIN_NO_RANGE', 'Glance cannot serve a byte range of the image');
  };

  return {
    kind: 'glance',
    caller: exchange.caller.headers['x-auth-token'],
    canRange: () => canRange,
    firstResponse: () => firstResponse,
    recycle(bytes) {
      if (received.delete(bytes) && !recycleBlock(bytes)) freeBuffer(bytes);
    },
    async *open(_, { offset = 0, length = allowed.image.imageBytes - offset, signal = exchange.signal, onSkip } = {}) {
      if (
        breaks.wastedResponses >= MAX_WASTED_RESPONSES ||
        (!canRange && breaks.totalBytes >= allowed.image.imageBytes)
      ) {
        const message = `Glance repeatedly interrupted the download of image ${allowed.image.ref}. Check the Glance log, and the timeouts of any proxy in front of Glance`;
        throw new GatewayError('GATEWAY_GLANCE_TRUNCATED', message);
      }
      const { answer, skipBytes } = await query({ offset, length }, signal);
      const stop = (): void => void answer.body.destroy();
      signal.addEventListener('abort', stop, { once: true });
      const endBytes = answer.status === 200 ? allowed.image.imageBytes - offset : Infinity;
      let at = -skipBytes;
      try {
        for await (const block of answer.body as AsyncIterable<Uint8Array>) {
          if (at + block.length > endBytes) throw new Error('received more data than the image size');
          const isInside = at >= 0 && at + block.length <= length;
          const wanted = isInside ? block : block.subarray(Math.max(0, -at), Math.max(0, length - at));
          at += block.length;
          if (isInside) received.add(block);
          else await onSkip?.(block.length - wanted.length);
          if (wanted.length > 0) yield wanted;
          if (at >= length && offset + length < allowed.image.imageBytes && answer.status === 200) return;
        }
        if (at < length) throw new Error(`received only ${Math.max(0, at)} of ${length} bytes`);
      } catch (cause) {
        signal.throwIfAborted();
        const reachedBytes = answer.status === 200 ? offset + at : 0;
        if (reachedBytes > 0 && reachedBytes <= breaks.furthestBytes) breaks.wastedResponses += 1;
        breaks.furthestBytes = Math.max(breaks.furthestBytes, reachedBytes);
        breaks.totalBytes += reachedBytes;
        if (isCodedError(cause) && cause.canRetry) throw cause;
        const message = `Glance interrupted the download of image ${allowed.image.ref}: ${messageOf(cause)}`;
        throw new GatewayError('GATEWAY_GLANCE_TRUNCATED', message, { canRetry: true });
      } finally {
        signal.removeEventListener('abort', stop);
        stop();
      }
    },
  };
}

const CHANGED = 'the image changed in Glance';

/**
 * Checks that the image is unchanged, because an image ID can be reused. If Glance throttles the request, only the size
 * and the checksum of each response are compared.
 */
async function checkUnchanged(deps: HandlerDeps, { request, signal }: Exchange, allowed: AllowedRead): Promise<void> {
  const details = await showImage(deps, allowed.image.ref, request.rawHeaders, { signal }).catch((error: unknown) => {
    if (errorCode(error) !== 'GATEWAY_THROTTLED') throw error;
  });
  if (!details) return;
  if (details.status !== 200) throw refused(details.status, allowed);
  const now = details.metadata && boundImage(details.metadata);
  if (!now || !isSameContent(now, allowed.image)) throw cannotResume(allowed, CHANGED);
}

/**
 * Requests a byte range from Glance. Resolves to undefined if the Glance store does not support ranges and the range
 * ends before the end of the download.
 */
async function requestRange(
  deps: HandlerDeps,
  { request, signal }: Exchange,
  allowed: AllowedRead,
  { offset, length, isToEnd }: RequestedPart,
): Promise<Opened | undefined> {
  const { image } = allowed;
  const changed = (why: string): GatewayError => cannotResume(allowed, why);
  const headers = endToEndHeaders(request.rawHeaders, ['accept-encoding', 'content-length', 'content-range', 'range']);
  headers.push('Accept-Encoding', 'identity'); // the data sent so far was uncompressed
  const path = request.url ?? '/';
  const query = (range: readonly string[]): Promise<UpstreamResponse> => {
    const ranged = { method: 'GET', path, rawHeaders: [...headers, ...range], signal, data: { bytes: length } };
    return deps.throttle.required(ranged, () => deps.upstream.request(ranged));
  };
  const isWhole = length === image.imageBytes;
  const span = `${offset}-${offset + length - 1}`;
  let answer = await query(isWhole ? [] : ['Range', `bytes=${span}`]);
  if (answer.status === 400 && !isWhole) {
    deps.upstream.discardResponse(answer); // 400 means that the Glance store does not support ranges
    if (!isToEnd) return undefined;
    answer = await query([]);
  }
  const isPart = answer.status === 206;
  const range = answer.header('content-range');
  const md5 = answer.header('content-md5')?.toLowerCase();
  const sentBytes = answer.header('content-length');
  try {
    if (!isPart && answer.status !== 200) throw refused(answer.status, allowed);
    if (isEncoded(answer)) throw changed('a proxy compressed the response');
    if (md5 !== undefined && allowed.checksum !== undefined && md5 !== allowed.checksum) throw changed(CHANGED);
    if (isPart && range !== `bytes ${span}/${image.imageBytes}`)
      throw changed(`Glance sent a different range: ${JSON.stringify(range)}`);
    if (sentBytes !== undefined && Number(sentBytes) !== (isPart ? length : image.imageBytes))
      throw changed(`Glance sent ${sentBytes} bytes`);
    return { answer, skipBytes: isPart ? 0 : offset };
  } catch (error) {
    deps.upstream.discardResponse(answer);
    throw error;
  }
}

function cannotResume({ image: { ref } }: AllowedRead, why: string): GatewayError {
  const message = `cannot resume the download of image ${ref}: ${why}`;
  return new GatewayError('GATEWAY_CONTENT_MISMATCH', message, { details: { ref } });
}

function refused(status: number, { image: { ref } }: AllowedRead): GatewayError {
  const canRetry = status >= 500;
  const code = canRetry ? 'GATEWAY_GLANCE_UNREACHABLE' : 'GATEWAY_BAD_RESPONSE';
  const message = `Glance did not send the data of image ${ref} (HTTP ${status})`;
  return new GatewayError(code, message, { details: { ref, status }, canRetry });
}
