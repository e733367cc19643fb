import type { ByteRange } from '@quarry/content';
import { OriginError, readRange, resumable, statusError, type GlanceAccess } from '@quarry/origin';
import { errorCode, recycleBlock } from '@quarry/runtime';
import type { Exchange, HandlerDeps } from '../exchange.ts';
import { GatewayError } from '../gateway-error.ts';
import { boundImage, isSameContent, showImage } from '../glance/image-metadata.ts';
import type { UpstreamResponse } from '../glance/upstream-messages.ts';
import { endToEndHeaders } from '../headers.ts';
import type { GlanceOrigin } from '../ports.ts';
import { freeBuffer } from '../tee.ts';
import { isExpected, type AllowedRead } from './decide-read.ts';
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

/** A series of range requests fetches the image's metadata at most once in this interval. */
const RECHECK_MS = 60_000;

/** Creates the origin for one request of a client. A preparation and the download after it share its retry budget. */
export function createCallersOrigin(
  deps: HandlerDeps,
  exchange: Exchange,
  allowed: AllowedRead,
  reserved: ReservedResponse,
): CallersOrigin {
  const { clock, tuning } = deps;
  const { stallMs, idleTimeoutMs } = tuning;
  const received = new WeakSet<Uint8Array>();
  let firstResponse: UpstreamResponse | undefined;
  let canRange = true;
  let checkedAtMs = -Infinity;
  const isToEnd = ({ offset, length }: ByteRange): boolean =>
    offset + length >= allowed.range.offset + allowed.range.length;

  const send = async (requesting: Exchange, wanted: ByteRange, ...[range, bytes]: DataRequest) => {
    const isAsRequested = wanted.offset === allowed.range.offset && wanted.length === allowed.range.length;
    const isFirst = isAsRequested && !exchange.response.headersSent;
    if (!isFirst && clock.now() - checkedAtMs >= RECHECK_MS) {
      await checkUnchanged(deps, requesting, allowed);
      checkedAtMs = clock.now();
    }
    const answer = await requestData(deps, requesting, range, bytes);
    if (answer.status === 401 || (isFirst && !isExpected(answer, allowed))) {
      deps.upstream.discardResponse(answer);
      throw refused(answer, allowed);
    }
    if (isFirst) firstResponse = answer;
    if (isToEnd(wanted) && answer.status < 300) reserved.noteOwnResponse(answer);
    return answer;
  };
  /** Only the reserved response is left, so it has to supply the rest of the download. */
  const afterExpiry = async (wanted: ByteRange, error: unknown): Promise<UpstreamResponse> => {
    if (!(error instanceof OriginError) || error.code !== 'ORIGIN_UNAUTHORIZED') throw error;
    canRange = false;
    if (!isToEnd(wanted)) throw new OriginError('ORIGIN_NO_RANGE', 'the token for range requests has expired');
    const answer = await reserved.take(wanted);
    if (!answer) throw error;
    return answer;
  };

  const origin: CallersOrigin = {
    kind: 'glance',
    caller: exchange.caller.headers['x-auth-token'],
    canRange: () => canRange,
    firstResponse: () => firstResponse,
    recycle(bytes) {
      if (received.delete(bytes) && !recycleBlock(bytes)) freeBuffer(bytes);
    },
    open(image, { offset = 0, length = image.imageBytes - offset, signal = exchange.signal, onSkip } = {}) {
      const wanted = { offset, length };
      const access: GlanceAccess = {
        clock,
        checksum: allowed.checksum,
        stallMs,
        idleTimeoutMs,
        request: (...request) =>
          send({ ...exchange, signal }, wanted, ...request).catch((error: unknown) => afterExpiry(wanted, error)),
        canRange: () => canRange,
        onNoRange: () => void (canRange = false),
      };
      // Without range support, the store would otherwise send the start of the image again for the next range.
      const maySkip = isToEnd(wanted) || !canRange;
      const onWhole = (block: Uint8Array): void => void received.add(block);
      return readRange(access, image, { ...wanted, maySkip, onSkip, onWhole, signal });
    },
  };
  return resumable(origin, clock, { giveUpMs: idleTimeoutMs });
}

type DataRequest = Parameters<GlanceAccess['request']>;

/** Repeats the client's request for another range. The authorization probe has already counted as the client's own. */
function requestData(
  { throttle, upstream }: HandlerDeps,
  { request, signal }: Exchange,
  ...[range, bytes]: DataRequest
): Promise<UpstreamResponse> {
  const rawHeaders = endToEndHeaders(request.rawHeaders, ['accept-encoding', 'content-length', 'range']);
  rawHeaders.push('Accept-Encoding', 'identity', ...(range ? ['Range', range] : []));
  const sent = { method: 'GET', path: request.url ?? '/', rawHeaders, signal, data: { bytes } };
  return throttle.required(sent, () => upstream.request(sent));
}

/**
 * Checks that the image is unchanged, because an image ID can be reused. If Glance throttles the request, only the size
 * and the checksum of each response are compared.
 */
async function checkUnchanged(deps: HandlerDeps, { request, signal }: Exchange, allowed: AllowedRead): Promise<void> {
  const { ref } = allowed.image;
  const details = await showImage(deps, ref, request.rawHeaders, { signal }).catch((error: unknown) => {
    if (errorCode(error) !== 'GATEWAY_THROTTLED') throw error;
  });
  if (!details) return;
  if (details.status !== 200) throw refused({ status: details.status, header: () => undefined }, allowed);
  const now = details.metadata && boundImage(details.metadata);
  if (now && isSameContent(now, allowed.image)) return;
  const message = `cannot resume the download of image ${ref}: the image changed in Glance`;
  throw new GatewayError('GATEWAY_CONTENT_MISMATCH', message, { details: { ref } });
}

function refused(head: Pick<UpstreamResponse, 'status' | 'header'>, { image: { ref } }: AllowedRead): OriginError {
  return statusError(head, `the data of Glance image ${ref}`, { ref });
}
