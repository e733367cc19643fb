import { parseGlanceMetadata, type ImageHash, type ImageRef } from '@quarry/content';
import { errorCode, throttleDelayMs, withShortStrings, type Abortable } from '@quarry/runtime';
import { GatewayError } from '../gateway-error.ts';
import { endToEndHeaders, findHeader, type RawHeaders } from '../headers.ts';
import type { GlanceImage } from '../ports.ts';
import type { GlanceDeps } from './upstream.ts';
import type { UpstreamResponse } from './upstream-messages.ts';

/** The current metadata of an image in Glance. */
export interface GlanceMetadata extends Omit<GlanceImage, 'imageBytes' | 'hash'> {
  /** `queued`, `saving`, `active`, `deactivated`, … */
  readonly status: string;
  /** Undefined until the image has data. */
  readonly imageBytes: number | undefined;
  /** Undefined if the image has no data yet, or no hash that uses a supported algorithm. */
  readonly hash: ImageHash | undefined;
  /** The MD5 checksum in lowercase hex, which Glance also sends as `Content-Md5`. It is not proof of the content. */
  readonly checksum: string | undefined;
}

/** The result of an image metadata request made with one caller's credentials. */
export interface ImageDetails {
  readonly status: number;
  /** Undefined unless the status is 200. */
  readonly metadata: GlanceMetadata | undefined;
}

/**
 * Fetches image metadata from Glance, using the caller's headers.
 * @throws GatewayError the errors of `Upstream.request` and `Throttle.optional`; GATEWAY_BAD_RESPONSE if a 200 response
 *   does not contain valid metadata for this image; the signal's abort reason
 */
export async function showImage(
  deps: GlanceDeps,
  ref: ImageRef,
  rawHeaders: RawHeaders,
  { signal }: { readonly signal: AbortSignal },
): Promise<ImageDetails> {
  const headers = endToEndHeaders(rawHeaders, TRANSFER_HEADERS);
  headers.push('Accept', 'application/json', 'Accept-Encoding', 'identity');
  const request = { path: `/v2/images/${ref}`, rawHeaders: headers, signal };
  const answer = await deps.throttle.optional(request, () => retryIfBusy(deps, () => deps.upstream.get(request)));
  const body = await deps.upstream.readResponse(answer, withShortStrings);
  return { status: answer.status, metadata: answer.status === 200 ? parseMetadata(body.toString(), ref) : undefined };
}

/**
 * Maximum number of attempts for a request that the gateway makes itself. Nova uses the same limit for its requests.
 */
const MAX_ATTEMPTS = 4;

/**
 * Whether the status is one that a proxy returns while Glance is overloaded or restarting. Such a status says nothing
 * about the image.
 */
export function isBusy(status: number): boolean {
  return [502, 503, 504].includes(status);
}

/**
 * Retries a request if an overloaded Glance resets the connection or its proxy returns a busy status. There is no
 * backoff, because the request has already waited in a queue, and because the client must find out immediately if
 * Glance is down. A response that asks for a delay is left to `Throttle`.
 */
async function retryIfBusy(
  { upstream, clock }: GlanceDeps,
  send: () => Promise<UpstreamResponse>,
): Promise<UpstreamResponse> {
  for (let tries = 1; tries < MAX_ATTEMPTS; tries += 1) {
    try {
      const answer = await send();
      if (!isBusy(answer.status) || throttleDelayMs(answer, clock.wallMs()) !== undefined) return answer;
      upstream.discardResponse(answer);
    } catch (error) {
      if (errorCode(error) !== 'GATEWAY_GLANCE_UNREACHABLE') throw error;
    }
  }
  return await send();
}

/** Headers that describe the client's transfer rather than its identity, and are omitted from metadata requests. */
const TRANSFER_HEADERS = [
  'accept',
  'accept-encoding',
  'content-length',
  'content-range',
  'content-type',
  'expect',
  'range',
];

/** @throws GatewayError GATEWAY_BAD_RESPONSE if `json` is not valid metadata for the image `ref` */
export function parseMetadata(json: string, ref: ImageRef): GlanceMetadata {
  let value: unknown;
  try {
    value = JSON.parse(json);
  } catch (cause) {
    throw invalidMetadata(ref, `the body is not JSON (${errorCode(cause) ?? 'syntax'})`);
  }
  const metadata = parseGlanceMetadata(value);
  if (metadata?.ref !== ref) throw invalidMetadata(ref, 'the image ID does not match');
  const { dedupScope, status, name, isOfUser, imageBytes, hash, checksum } = metadata;
  if (status === 'unknown') throw invalidMetadata(ref, 'the status is missing');
  if (dedupScope === undefined) throw invalidMetadata(ref, 'the owner is not a project ID');
  const { baseImage, instance, format: diskFormat, createdAtMs, isSigned } = metadata;
  const forNova = { baseImage, instance, diskFormat, createdAtMs, isSigned };
  return { ref, dedupScope, status, name, isOfUser, imageBytes, hash, checksum, ...forNova };
}

/** Whether two images have the same size and hash, regardless of their names and IDs. */
export function isSameContent(one: GlanceImage, other: GlanceImage): boolean {
  return (
    one.imageBytes === other.imageBytes &&
    one.hash.algorithm === other.hash.algorithm &&
    one.hash.value === other.hash.value
  );
}

/**
 * Converts metadata to a `GlanceImage`. Returns undefined if the image has no data yet, or no hash that uses a
 * supported algorithm.
 */
export function boundImage(metadata: GlanceMetadata): GlanceImage | undefined {
  const { status: _, checksum: __, imageBytes, hash, ...image } = metadata;
  return imageBytes === undefined || hash === undefined ? undefined : { ...image, imageBytes, hash };
}

function invalidMetadata(ref: ImageRef, why: string): GatewayError {
  return new GatewayError('GATEWAY_BAD_RESPONSE', `Glance returned invalid metadata for image ${ref}: ${why}`, {
    details: { ref },
  });
}

/**
 * Whether the response to an authorization probe (see `probeRange`) shows that the download is allowed. An allowed
 * probe normally returns 416, but if a proxy strips the `Range` header, Glance starts sending the image with a 200.
 */
export function isAllowedBy({ status, header }: Pick<UpstreamResponse, 'status' | 'header'>): boolean {
  return status === 416 || (status === 200 && header('content-type') === 'application/octet-stream');
}

/**
 * Returns a range past the end of the image, for use as an authorization probe. Glance checks the policy and the image
 * status, then validates the range, and only then reads data, so it returns 416 only if the caller can download the
 * image.
 */
export function probeRange(image: Pick<GlanceImage, 'imageBytes'>): string {
  return `bytes=${image.imageBytes}-`;
}

interface Probe {
  readonly path: string;
  readonly rawHeaders: RawHeaders;
  readonly image: Pick<GlanceImage, 'imageBytes'>;
}

/** Checks with Glance whether a caller is allowed to download an image, without reading any data. See `probeRange`. */
export function probeImage(
  deps: GlanceDeps,
  { path, rawHeaders, image }: Probe,
  { signal }: { readonly signal: AbortSignal },
): Promise<UpstreamResponse> {
  const headers = endToEndHeaders(rawHeaders, ['content-length', 'range']);
  headers.push('Range', probeRange(image));
  return retryIfBusy(deps, () => deps.upstream.request({ method: 'GET', path, rawHeaders: headers, signal }));
}

interface Access {
  readonly isAllowed: boolean;
  /** The status of Glance's last response. */
  readonly status: number;
}

/**
 * Checks with an optional probe that a caller with these headers is allowed to download an image.
 * @throws GatewayError the errors of `Upstream.request` and `Throttle.optional`; GATEWAY_GLANCE_UNREACHABLE if Glance
 *   reports a server-side failure
 */
export function mayDownload(
  deps: GlanceDeps,
  image: Pick<GlanceImage, 'ref' | 'imageBytes'>,
  callerHeaders: RawHeaders,
  { signal }: Abortable,
): Promise<Access> {
  const path = `/v2/images/${image.ref}/file`;
  return withValidTokens(image.ref, callerHeaders, async (rawHeaders) => {
    const send = () => probeImage(deps, { path, rawHeaders, image }, { signal });
    const probe = await deps.throttle.optional({ path, rawHeaders, signal }, send);
    deps.upstream.discardResponse(probe);
    return { isAllowed: isAllowedBy(probe), status: probe.status };
  });
}

interface ImageLookup {
  readonly ref: ImageRef;
  readonly rawHeaders: RawHeaders;
  /** Provides the metadata. Defaults to `showImage`. */
  readonly show?: (rawHeaders: RawHeaders) => Promise<ImageDetails>;
}

/**
 * Looks up an image in Glance and checks that a caller with these headers is allowed to download it. In the result,
 * `image` is undefined if access is denied or the image has no hash, and `status` is the status of Glance's last
 * response.
 * @throws GatewayError the errors of `showImage` and `mayDownload`
 */
export async function findAllowedImage(
  deps: GlanceDeps,
  { ref, rawHeaders: callerHeaders, show }: ImageLookup,
  options: Abortable,
): Promise<{ readonly image: GlanceImage | undefined; readonly isActive: boolean; readonly status: number }> {
  const details = await withValidTokens(ref, callerHeaders, async (rawHeaders) => ({
    ...(await (show?.(rawHeaders) ?? showImage(deps, ref, rawHeaders, options))),
    rawHeaders,
  }));
  const isActive = details.metadata?.status === 'active';
  const image = details.metadata && boundImage(details.metadata);
  if (!image) return { image, isActive, status: details.status };
  const { isAllowed, status } = await mayDownload(deps, image, details.rawHeaders, options);
  return { image: isAllowed ? image : undefined, isActive, status };
}

/**
 * Glance rejects an expired service token even if the user token is still valid, so this repeats a rejected request
 * with only the user token.
 * @throws GatewayError GATEWAY_GLANCE_UNREACHABLE if Glance reports a server-side failure
 */
async function withValidTokens<Result extends { readonly status: number }>(
  ref: ImageRef,
  rawHeaders: RawHeaders,
  send: (rawHeaders: RawHeaders) => Promise<Result>,
): Promise<Result> {
  const result = await send(rawHeaders);
  const { status } = result;
  if (status === 401 && findHeader(rawHeaders, 'x-service-token') !== undefined)
    return await withValidTokens(ref, endToEndHeaders(rawHeaders, ['x-service-token']), send);
  if (status < 500) return result;
  const message = `Glance failed to look up image ${ref} (HTTP ${status})`;
  throw new GatewayError('GATEWAY_GLANCE_UNREACHABLE', message, { details: { ref, status }, canRetry: true });
}
