import type { ByteRange } from '@quarry/content';
import { boundImage, isAllowedBy, type GlanceMetadata, type ImageDetails } from '../glance/image-metadata.ts';
import type { UpstreamResponse } from '../glance/upstream-messages.ts';
import type { GlanceImage } from '../ports.ts';
import { contentRange, parseRange } from '../ranges/parse-range.ts';

/** The properties of a download request that determine how it is served. */
export interface ReadRequest {
  /** The `Range` header. Repeated headers are joined by commas. */
  readonly range: string | undefined;
  /** Whether the request has `Content-Range`, a legacy alternative to `Range` that Glance still accepts. */
  readonly hasContentRange: boolean;
  readonly hasBody: boolean;
}

/** The requested byte range of an image. */
export interface RequestedRange extends ByteRange {
  /** True if the request has no `Range` header, and therefore asks for the entire image. */
  readonly isWhole: boolean;
}

/** The decision to forward the request to Glance unchanged. `reason` is written to the audit log. */
export interface ForwardRead {
  readonly kind: 'pass';
  readonly reason: string;
}

export type ReadStep =
  | ForwardRead
  /** Check with Glance whether this caller is allowed to download the image. See `probeRange`. */
  | {
      readonly kind: 'probe';
      readonly image: GlanceImage;
      readonly checksum: string | undefined;
      readonly range: RequestedRange;
    };

export type AllowedRead = Extract<ReadStep, { readonly kind: 'probe' }>;

/** Decides from the image metadata whether Quarry can serve a download. Unusual cases are forwarded to Glance. */
export function decideRead(request: ReadRequest, details: ImageDetails, minImageBytes: number): ReadStep {
  // Leave these cases to Glance, which has its own responses for them (204, 400, 403, 404 or 416).
  const refusal = findRefusal(request, details, minImageBytes);
  if (refusal !== undefined) return { kind: 'pass', reason: refusal };
  const { metadata } = details as { readonly metadata: GlanceMetadata };
  const image = boundImage(metadata);
  if (!image) return { kind: 'pass', reason: 'no-hash' };
  const range = findRange(request.range, image.imageBytes);
  if (!range) return { kind: 'pass', reason: 'odd-range' };
  return { kind: 'probe', image, checksum: metadata.checksum, range };
}

function findRefusal(
  request: ReadRequest,
  { status, metadata }: ImageDetails,
  minImageBytes: number,
): string | undefined {
  if (request.hasBody) return 'has-body';
  if (request.hasContentRange) return 'content-range';
  if (status !== 200) return 'not-shown';
  if (!metadata) return 'invalid-metadata';
  if (metadata.status !== 'active') return 'not-active';
  if (metadata.imageBytes === undefined || metadata.imageBytes === 0) return 'no-data';
  return metadata.imageBytes < minImageBytes ? 'small' : undefined;
}

/** Interprets Glance's response to the authorization probe. */
export function decideByProbe(
  probe: Pick<UpstreamResponse, 'status' | 'header'>,
): ForwardRead | { readonly kind: 'allowed' | 'refused' } {
  const { status } = probe;
  if (isAllowedBy(probe)) return { kind: 'allowed' };
  // Forwarding the request after a 429 or a `Retry-After` would be an immediate retry.
  if ([401, 403, 404, 429].includes(status) || probe.header('retry-after') !== undefined) return { kind: 'refused' };
  return { kind: 'pass', reason: 'unclear-probe' };
}

/**
 * Returns the byte range that a `Range` header requests. Returns undefined if validation must be left to Glance: for
 * multiple ranges, an unsatisfiable range, or any other syntax.
 */
export function findRange(header: string | undefined, imageBytes: number): RequestedRange | undefined {
  if (header === undefined) return { offset: 0, length: imageBytes, isWhole: true };
  const range = parseRange(header, imageBytes);
  return range && { ...range, isWhole: false };
}

/** Builds the status and headers of a download response as Glance 25.1 sends them, in the same order and case. */
export function servedHead(
  { image, checksum, range }: AllowedRead,
  { requestId, date }: { readonly requestId: string | undefined; readonly date: Date },
): { readonly status: 200 | 206; readonly message: string; readonly headers: readonly string[] } {
  const { length, isWhole } = range;
  const headers = ['Content-Type', 'application/octet-stream'];
  if (!isWhole) headers.push('Content-Range', contentRange(range, image.imageBytes));
  if (checksum !== undefined) headers.push('Content-Md5', checksum);
  headers.push('Content-Length', `${length}`);
  if (requestId !== undefined) headers.push('X-Openstack-Request-Id', requestId);
  headers.push('Date', date.toUTCString());
  return isWhole ? { status: 200, message: 'OK', headers } : { status: 206, message: 'Partial Content', headers };
}

/**
 * Whether a response has the expected size and checksum, which is required before another source can resume it. A proxy
 * can strip both headers, so the reader must still count the bytes.
 */
export function isExpected(answer: UpstreamResponse, { image, checksum, range }: AllowedRead): boolean {
  const isPage = answer.header('content-type')?.startsWith('text/html') === true;
  const md5 = answer.header('content-md5');
  return (
    answer.status === (range.isWhole ? 200 : 206) &&
    !isEncoded(answer) &&
    !isPage &&
    lengthOf(answer, image.imageBytes) === range.length &&
    (md5 === undefined || checksum === undefined || md5.toLowerCase() === checksum)
  );
}

/**
 * Returns the expected body size of a 200 or 206 download response, even if it has no `Content-Length`. Returns
 * undefined if the size is unknown.
 */
export function lengthOf(answer: UpstreamResponse, imageBytes: number | undefined): number | undefined {
  const length = answer.header('content-length');
  if (length !== undefined) return Number(length);
  if (isEncoded(answer)) return undefined;
  if (answer.status === 200) return imageBytes;
  const [, first, last] = /^bytes (\d+)-(\d+)\//.exec(answer.header('content-range') ?? '') ?? [];
  return answer.status === 206 && last !== undefined ? Number(last) - Number(first) + 1 : undefined;
}

/** Whether the body has a content encoding, such as gzip. */
function isEncoded(answer: UpstreamResponse): boolean {
  return (answer.header('content-encoding') ?? 'identity') !== 'identity';
}
