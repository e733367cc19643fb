import { parseGlanceMetadata, type ImageHash, type ImageRef } from '@quarry/content';
import { errorCode, withShortStrings } from '@quarry/runtime';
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
  readonly record: GlanceMetadata | undefined;
}

/**
 * Fetches image metadata from Glance, using the caller's headers.
 * @throws GatewayError the errors of `Upstream.request`; GATEWAY_BAD_RESPONSE if a 200 response does not contain valid
 *   metadata for this image; the signal's abort reason
 */
export async function showImage(
  deps: GlanceDeps,
  ref: ImageRef,
  rawHeaders: RawHeaders,
  { signal }: { readonly signal: AbortSignal },
): Promise<ImageDetails> {
  const headers = endToEndHeaders(rawHeaders, TRANSFER_HEADERS);
  headers.push('Accept', 'application/json', 'Accept-Encoding', 'identity');
  const answer = await retryIfBusy(deps, () =>
    deps.upstream.get({ path: `/v2/images/${ref}`, rawHeaders: headers, signal }),
  );
  const body = await deps.upstream.readResponse(answer, withShortStrings);
  return { status: answer.status, record: answer.status === 200 ? parseMetadata(body.toString(), ref) : undefined };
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
  return [429, 502, 503, 504].includes(status);
}

/**
 * Retries a request if an overloaded Glance resets the connection or its proxy returns a busy status. There is no
 * backoff, because the request has already waited in a queue, and because the client must find out immediately if
 * Glance is down.
 */
async function retryIfBusy({ upstream }: GlanceDeps, send: () => Promise<UpstreamResponse>): Promise<UpstreamResponse> {
  for (let tries = 1; tries < MAX_ATTEMPTS; tries += 1) {
    try {
      const answer = await send();
      if (!isBusy(answer.status)) return answer;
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
  const record = parseGlanceMetadata(value);
  if (record?.ref !== ref) throw invalidMetadata(ref, 'the image ID does not match');
  const { dedupScope, status, name, isOfUser, imageBytes, hash, checksum } = record;
  if (status === 'unknown') throw invalidMetadata(ref, 'the status is missing');
  if (dedupScope === undefined) throw invalidMetadata(ref, 'the owner is not a project ID');
  const { baseImage, instance, format: diskFormat, createdAtMs, isSigned } = record;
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

/** Checks with Glance whether a caller is allowed to download an image, without reading any data. See `probeRange`. */
export function probeImage(
  deps: GlanceDeps,
  { path, rawHeaders, image }: { readonly path: string; readonly rawHeaders: RawHeaders; readonly image: GlanceImage },
  { signal }: { readonly signal: AbortSignal },
): Promise<UpstreamResponse> {
  const headers = endToEndHeaders(rawHeaders, ['content-length', 'range']);
  headers.push('Range', probeRange(image));
  return retryIfBusy(deps, () => deps.upstream.request({ method: 'GET', path, rawHeaders: headers, signal }));
}

/**
 * Looks up an image in Glance and checks that a caller with these headers is allowed to download it. In the result,
 * `image` is undefined if access is denied or the image has no hash, and `status` is the status of Glance's last
 * response.
 * @throws GatewayError the errors of `showImage`; GATEWAY_GLANCE_UNREACHABLE if Glance reports a server-side failure
 */
export async function findAllowedImage(
  deps: GlanceDeps,
  { ref, rawHeaders }: { readonly ref: ImageRef; readonly rawHeaders: RawHeaders },
  { signal }: { readonly signal: AbortSignal },
): Promise<{ readonly image: GlanceImage | undefined; readonly isActive: boolean; readonly status: number }> {
  const details = await showImage(deps, ref, rawHeaders, { signal });
  const image = details.record && boundImage(details.record);
  const probe = image && (await probeImage(deps, { path: `/v2/images/${ref}/file`, rawHeaders, image }, { signal }));
  if (probe) deps.upstream.discardResponse(probe);
  const { status } = probe ?? details;
  // Glance rejects an expired service token even if the user token is still valid, so retry with only the user token.
  if (status === 401 && findHeader(rawHeaders, 'x-service-token') !== undefined)
    return await findAllowedImage(
      deps,
      { ref, rawHeaders: endToEndHeaders(rawHeaders, ['x-service-token']) },
      { signal },
    );
  if (status >= 500 || isBusy(status)) {
    const message = `Glance failed to look up image ${ref} (HTTP ${status})`;
    throw new GatewayError('GATEWAY_GLANCE_UNREACHABLE', message, { details: { ref, status }, canRetry: true });
  }
  return {
    image: probe && isAllowedBy(probe) ? image : undefined,
    isActive: details.record?.status === 'active',
    status,
  };
}
